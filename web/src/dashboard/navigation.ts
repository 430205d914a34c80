// The links to the sections, and to the pages of the one that is open.

import { byId, h, update } from "../shared/dom";
import { access } from "./access";
import { href, pagesOf, SECTIONS, sectionOf, type Address, type PageName, type Section } from "./address";
import { t } from "./text";

export function drawNavigation({ page, parameters: { tenant, select } }: Address): void {
  const allowed = pagesOf(access.identity);
  const pagesIn = (section: Section): PageName[] => SECTIONS[section].filter((it) => allowed.includes(it));
  const link = (id: string, to: PageName, text: string, isCurrent: boolean): HTMLElement =>
    h("a", { id, href: href(to, { tenant, select }), "aria-current": isCurrent && "page" }, text);
  update(byId("sections"), (Object.keys(SECTIONS) as Section[]).flatMap((section) => (
    pagesIn(section).slice(0, 1).map((first) => link(`section-${section}`, first, t(`section.${section}`), section === sectionOf(page))))));
  const pages = pagesIn(sectionOf(page));
  update(byId("pages"), pages.length > 1 ? pages.map((it) => link(`tab-${it}`, it, t(`page.${it}`), it === page)) : []);
}
