// The teacher's choice of a tool and a color.

import { byId, element } from "../shared/dom";
import { icon } from "./icons";
import type { Shape } from "./shapes";
import { hasText } from "./text";

const COLORS = ["#1d2b3a", "#c0492f", "#2f7f86", "#b8860b"] as const;
const TOOLS = ["pen", "pointer", "text", "arrow", "rectangle", "ellipse"] as const;

export class BoardTools {
  tool: "pen" | "pointer" | "text" | "eraser" | Shape = "pen";
  color: string = COLORS[0];

  constructor() {
    const buttons = new Map<HTMLElement, () => boolean>();
    const add = (button: HTMLElement, choose: () => void, isChosen: () => boolean) => {
      buttons.set(button, isChosen);
      button.setAttribute("role", "radio");
      button.ariaChecked = String(isChosen());
      button.addEventListener("click", () => {
        choose();
        for (const [other, isChosen] of buttons) other.ariaChecked = String(isChosen());
      });
    };
    const eraser = byId("eraser");
    add(eraser, () => { this.tool = "eraser"; }, () => this.tool === "eraser");
    for (const tool of TOOLS) {
      const button = Object.assign(element("button", ""), { id: `tool-${tool}` });
      button.dataset.label = `tool.${tool}`;
      button.append(icon(tool));
      add(button, () => { this.tool = tool; }, () => this.tool === tool);
      byId("tools").append(button);
    }
    for (const [i, color] of COLORS.entries()) {
      const [pen, name] = [element("button", "", "pen"), `color.${i}`];
      pen.style.background = color;
      if (hasText(name)) pen.dataset.label = name;
      const isDrawing = () => this.tool !== "eraser" && this.tool !== "pointer";
      add(pen, () => { [this.color, this.tool] = [color, isDrawing() ? this.tool : "pen"]; }, () => this.color === color && isDrawing());
      eraser.before(pen);
    }
  }
}
