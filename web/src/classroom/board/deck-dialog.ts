// The teacher's list of decks: she adds, shows and deletes them.

import * as schema from "../../../client/src/classroom";
import { byId, h } from "../../shared/dom";
import { updateKeyed } from "../../shared/keyed";
import { offer } from "../choice-dialog";
import type { LessonContext } from "../context";
import { addDeck, type Deck, deleteDeck, listDecks } from "./decks";
import { dialogById } from "../dialog";
import { failureText } from "../failure";
import { FileProblem, renderSlides } from "./render-slides";
import { t } from "../text";

const MAX_TITLE = 200;

export class DeckDialog {
  private readonly dialog = dialogById("decks");
  private readonly input = byId<HTMLInputElement>("deck-files");
  private readonly progress = byId("deck-progress");
  private readonly problem = byId("deck-problem");
  private decks: Deck[] = [];
  /** Where each deck was left, by ID; the blank pages under "". */
  private readonly left = new Map<string, schema.Page>();

  constructor(private readonly lesson: LessonContext) {
    byId("slides").addEventListener("click", () => {
      this.dialog.showModal();
      void this.attempt(() => this.refresh());
    });
    this.input.addEventListener("change", () => void this.attempt(() => this.add()));
    byId("deck-list").addEventListener("click", ({ target }) => {
      const button = (target as Element).closest("button");
      const deck = this.decks.find(({ id }) => id === button?.closest("li")?.dataset.key);
      if (button?.dataset.action === "show") this.show(deck);
      else if (deck) offer(t("deleteDeck", deck.title), t("deleteDeckHint"), [{ id: "delete-deck", text: t("removePoll"), isDangerous: true, run: () => this.attempt(() => this.delete(deck)) }]);
    });
  }

  private async attempt(work: () => Promise<void>): Promise<void> {
    this.problem.textContent = "";
    await work().catch((error: Error) => {
      this.problem.textContent = error instanceof FileProblem ? error.message : failureText(error);
      if (!this.dialog.open) this.dialog.showModal();
    });
  }

  private async refresh(): Promise<void> {
    this.draw();
    this.decks = await listDecks(this.lesson.edge, this.lesson.room);
    this.draw();
  }

  private draw(): void {
    const button = (action: string, text: string, name: string) => h("button", { type: "button", "data-action": action, "aria-label": `${text}: ${name}` }, text);
    const row = (deck?: Deck) => {
      const name = deck ? deck.title || t("slides") : t("whiteboard");
      return h("li", { "data-key": deck?.id ?? "" }, h("span", { class: "name" }, name), deck ? h("span", { class: "dim" }, t("pages", deck.pages)) : null,
        deck ? button("delete", t("removePoll"), name) : null, button("show", t("showDeck"), name));
    };
    updateKeyed(byId("deck-list"), [row(), ...this.decks.map(row)]);
  }

  /** Without a deck: the blank pages. */
  private show(deck?: Deck): void {
    const now = schema.pageOf(this.lesson.state);
    if (now) this.left.set(schema.slideOf(now) ? now.deck ?? "" : "", { ...now, hidden: undefined });
    const first = deck ? { page: 1, pages: deck.pages, deck: deck.id, title: deck.title } : this.firstBlank();
    void this.lesson.publish(schema.turnTo(this.left.get(deck?.id ?? "") ?? first));
    this.dialog.close();
  }

  private firstBlank(): schema.Page { return { page: 1, pages: this.lesson.shown.lastWritten }; }

  private async add(): Promise<void> {
    const files = [...this.input.files ?? []].sort((a, b) => a.name.localeCompare(b.name, undefined, { numeric: true }));
    if (!files[0]) return;
    const title = [...files[0].name.replace(/\.\w{1,5}$/, "")].slice(0, MAX_TITLE).join("");
    const say = (text: string) => { this.progress.textContent = text; };
    this.input.ariaDisabled = "true";
    try {
      say(t("loading"));
      const pages = await renderSlides(files, this.lesson.edges, (done) => say(t("rendering", done)));
      const { edge, room } = this.lesson;
      const deck = await addDeck(edge, room, title, pages, (part) => say(t("uploading", Math.round(part * 100))));
      this.decks.push(deck);
      this.draw();
      this.lesson.announce(t("deckAdded", deck.title));
    } finally {
      say("");
      Object.assign(this.input, { value: "", ariaDisabled: null });
    }
  }

  private async delete({ id }: Deck): Promise<void> {
    await deleteDeck(this.lesson.edge, this.lesson.room, id);
    if (schema.pageOf(this.lesson.state)?.deck === id) void this.lesson.publish(schema.turnTo(this.left.get("") ?? this.firstBlank()));
    await this.refresh();
  }
}
