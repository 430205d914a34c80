// The hosts and ports that a school's firewall should allow.

import { get } from "../shared/http";
import { t } from "./text";

/** An edge's `/ports`. */
interface Ports { udp: number | null; addresses: string[]; turn: boolean; ice_servers: string[] }

export interface Edge {
  url: string;
  /** Absent if the edge is unreachable. */
  ports?: Ports;
}

/** All edges, since a class may move to any of them, and `own` first. */
export async function findEdges(own: string): Promise<Edge[]> {
  const listed = await get<{ http: string }[]>(`${own}/edges`).catch(() => []);
  const urls = new Set([own, ...listed.map(({ http }) => http).filter(Boolean)]);
  return Promise.all([...urls].map((url) => get<Ports>(`${url}/ports`).then((ports) => ({ url, ports }), () => ({ url }))));
}

export function rules({ url, ports }: Edge): string {
  const { hostname, port, protocol } = new URL(url);
  return [
    t("required", `${hostname}:${port || (protocol === "https:" ? 443 : 80)}`),
    ports?.turn && t("withTurn"),
    !ports && t("unreachable"),
    ports?.udp && t("recommended", `${hostname}:${ports.udp}`),
    ports?.addresses.length && t("addresses", ports.addresses.join(", ")),
    ports?.ice_servers.length && t("relays", ports.ice_servers.join(", ")),
  ].filter(Boolean).join("\n");
}
