/** How the page reaches the server of `falcon ui`: directly, or through Cockpit. */

export interface ApiRequest {
  readonly method: 'GET' | 'POST';
  readonly path: string;
  readonly body: string;
  /** null: no limit. */
  readonly timeoutMs: number | null;
}

export interface DisplayLink {
  /** A WebSocket, or what noVNC takes in its place. */
  readonly channel: object;
  /** Why it has ended; empty if that is not known. */
  readonly ended: Promise<string>;
}

export interface Transport {
  /** Rejects with a message for the user if there is no response. */
  request(request: ApiRequest): Promise<{ readonly ok: boolean; readonly text: string }>;
  openDisplay(path: string): DisplayLink;
}

export const noResponse = 'falcon ui does not respond';
