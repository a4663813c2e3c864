/** The transport of a page that `falcon ui` has served itself. */
import { noResponse, type Transport } from './transport.js';

/**
 * Moves the token from the address into this tab's storage, so that it is neither bookmarked nor shown on a shared screen.
 * Browsers send no fragment to a server.
 */
function takeToken(): void {
  const token = new URLSearchParams(location.hash.slice(1)).get('token');
  if (token === null) return;
  sessionStorage.setItem('token', token);
  history.replaceState(null, '', '/');
}

function token(): string {
  return encodeURIComponent(sessionStorage.getItem('token') ?? '');
}

export function directTransport(): Transport {
  takeToken();
  addEventListener('hashchange', takeToken);
  return {
    async request({ method, path, body, timeoutMs }) {
      try {
        const response = await fetch(path, {
          method,
          headers: { Authorization: `Bearer ${token()}`, 'Content-Type': 'application/json' },
          body: method === 'GET' ? null : body,
          signal: timeoutMs === null ? null : AbortSignal.timeout(timeoutMs),
        });
        return { ok: response.ok, text: await response.text() };
      } catch (error) {
        throw new Error(noResponse, { cause: error });
      }
    },
    openDisplay(path) {
      const channel = new WebSocket(`ws://${location.host}${path}`, ['rfb', `token.${token()}`]);
      const ended = new Promise<string>((resolve) =>
        channel.addEventListener('close', ({ reason }) => resolve(reason)),
      );
      return { channel, ended };
    },
  };
}
