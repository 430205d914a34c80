// Tabs with keyboard navigation (WAI-ARIA Authoring Practices, "Tabs").

export class Tabs {
  private readonly tabs: HTMLElement[];

  constructor(list: Element, private readonly chosen: () => void) {
    this.tabs = [...list.querySelectorAll<HTMLElement>("[role=tab]")];
    for (const [i, tab] of this.tabs.entries()) {
      tab.addEventListener("click", () => this.choose(i));
      tab.addEventListener("keydown", ({ key }) => {
        const step = { ArrowRight: 1, ArrowLeft: -1 }[key];
        if (!step) return;
        const next = (i + step + this.tabs.length) % this.tabs.length;
        this.choose(next);
        this.tabs[next]!.focus();
      });
    }
  }

  /** Shows a tab by its element's ID, and leaves the focus where it is. */
  show(id: string): void { this.choose(this.tabs.findIndex((tab) => tab.id === id)); }

  private choose(at: number): void {
    for (const [i, tab] of this.tabs.entries()) {
      tab.setAttribute("aria-selected", String(i === at));
      tab.tabIndex = i === at ? 0 : -1;
      document.getElementById(tab.getAttribute("aria-controls")!)!.hidden = i !== at;
    }
    this.chosen();
  }
}
