/** The error type of all failed operations. */
export class LongspanError extends Error {
  override readonly name = "LongspanError";

  constructor(
    /** A stable, machine-readable code from the edge (`conflict`, `forbidden`, `too_long`, …) or from this client. */
    readonly code: string,
    message: string,
    /** The limit that was exceeded; for `conflict` the current revision. */
    readonly limit?: number,
    /** True: the message may or may not have been committed. False: it was not. */
    readonly unknown = false,
  ) {
    super(message);
  }
}
