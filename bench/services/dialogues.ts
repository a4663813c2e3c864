/** The smallest request of each service's protocol, for the probe. Bytes are Latin-1 strings. */

export type ServiceName = 'redis' | 'memcached' | 'nginx' | 'https' | 'postgres' | 'mariadb';

export interface Exchange {
  readonly request: string;
  readonly isComplete: (response: string) => boolean;
}

export interface Dialogue {
  readonly login: readonly Exchange[];
  readonly ping: Exchange;
}

function exchange(request: string, end: string): Exchange {
  return { request, isComplete: (response) => response.endsWith(end) };
}

/** A message of under 252 bytes, which the server answers up to ReadyForQuery. */
function postgres(type: string, body: string): Exchange {
  return exchange(`${type}\0\0\0${String.fromCharCode(body.length + 4)}${body}`, 'Z\0\0\0\x05I');
}

const isMariadbPacket = (bytes: string): boolean => bytes.length === 4 + bytes.charCodeAt(0);

/** A packet of under 256 bytes, which the server answers with OK. */
function mariadb(sequence: number, body: string): Exchange {
  return {
    request: String.fromCharCode(body.length, 0, 0, sequence) + body,
    isComplete: (response) => isMariadbPacket(response) && response[4] === '\0',
  };
}

/** Capabilities (PROTOCOL_41, SECURE_CONNECTION), packet limit, character set, filler, user, empty password. */
const mariadbLogin = ['\x01\x82\0\0', '\0\0\0\x01', '\x08', '\0'.repeat(23), 'sbtest\0', '\0'].join('');
const mariadbPing = '\x0e';
const http = { login: [], ping: exchange('HEAD /index.html HTTP/1.1\r\nHost: guest\r\n\r\n', '\r\n\r\n') };

export const dialogues: Readonly<Record<ServiceName, Dialogue>> = {
  redis: { login: [], ping: exchange('SET probe 1\r\n', '+OK\r\n') },
  memcached: { login: [], ping: exchange('set probe 0 0 1\r\n1\r\n', 'STORED\r\n') },
  nginx: http,
  https: http,
  postgres: { login: [postgres('', '\0\x03\0\0user\0postgres\0\0')], ping: postgres('Q', 'SELECT 1\0') },
  mariadb: {
    login: [{ request: '', isComplete: isMariadbPacket }, mariadb(1, mariadbLogin)],
    ping: mariadb(0, mariadbPing),
  },
};
