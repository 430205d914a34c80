import type { HlsConfig } from "hls.js";
import type { HlsEdges } from "./hls-edges.js";
/** Where hls.js believes the files to be, whichever edge has them. Nothing is requested there (RFC 6761 §6.4). */
export declare const FOLDER = "https://edge.invalid/";
/** The class of which hls.js makes one for each request. */
export declare function loaderOf(edges: HlsEdges): HlsConfig["loader"];
