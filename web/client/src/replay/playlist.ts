// The part of an HLS media playlist (RFC 8216) that recordings use. Pure.

export interface Segment {
  /** Both relative to the playlist. */
  uri: string;
  init: string;
  /** Seconds from the start of the playlist. */
  start: number;
}

export interface Playlist { segments: Segment[]; duration: number; isComplete: boolean }

export function parsePlaylist(text: string): Playlist {
  const segments: Segment[] = [];
  let [init, start, length] = ["", 0, 0];
  for (const line of text.split(/\r?\n/)) {
    if (line.startsWith("#EXTINF:")) length = parseFloat(line.slice("#EXTINF:".length)) || 0;
    else if (line.startsWith("#EXT-X-MAP:")) init = /URI="([^"]*)"/.exec(line)?.[1] ?? "";
    else if (line !== "" && !line.startsWith("#")) {
      segments.push({ uri: line, init, start });
      start += length;
    }
  }
  return { segments, duration: start, isComplete: text.includes("#EXT-X-ENDLIST") };
}
