// The choice of a tool and a color.

import { byId, h } from "../../shared/dom";
import { icon } from "../icons";

const COLORS = ["#1d2b3a", "#c0492f", "#2f7f86", "#b8860b"] as const;
const TOOLS = ["pen", "eraser", "pointer", "text", "arrow", "rectangle", "ellipse", "move"] as const;

type Tool = typeof TOOLS[number];

export class Tools {
  tool: Tool = "pen";
  color: string = COLORS[0];

  constructor() {
    const add = (group: string, attributes: Record<string, string>, choose: () => void, ...children: Node[]) => {
      byId(group).appendChild(h("button", { type: "button", role: "radio", ...attributes }, ...children)).addEventListener("click", choose);
    };
    for (const tool of TOOLS) add("tools", { id: tool === "eraser" ? tool : `tool-${tool}`, value: tool, "data-label": `tool.${tool}` }, () => this.choose(tool), icon(tool));
    for (const [i, color] of COLORS.entries()) {
      add("pens", { class: "pen", value: color, style: `color: ${color}`, "data-label": `color.${i}` }, () => this.choose(["eraser", "pointer", "move"].includes(this.tool) ? "pen" : this.tool, color));
    }
    this.choose("pen");
  }

  choose(tool: Tool, color = this.color): void {
    [this.tool, this.color] = [tool, color];
    byId("sheet").dataset.tool = tool;
    for (const button of byId("toolbox").querySelectorAll<HTMLButtonElement>("[role=radio]")) button.ariaChecked = String([tool, color].includes(button.value));
  }
}
