// The options of a poll, as the teacher typed them. Pure.

/** One option per line. A single line is a list, but a comma within a number, as in "1,500", separates nothing. */
export function optionsOf(text: string): string[] {
  const lines = text.trim().split("\n");
  const options = lines.length > 1 ? lines : text.match(/(?:\d(?:,\d)+|[^,，])+/g) ?? [];
  return options.map((it) => it.trim()).filter(Boolean);
}
