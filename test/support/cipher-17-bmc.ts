/** An IPMI 2.0 BMC on loopback that, like OpenBMC, has only cipher suite 17, which ipmi_sim lacks. One session at a time. */
import { createCipheriv, createDecipheriv, createHmac, randomBytes } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';

const rmcp = [0x06, 0x00, 0xff, 0x07];
const rmcpPlus = 0x06;
const payloads = { sealed: 0xc0, open: 0x10, rakp1: 0x12, rakp3: 0x14 } as const;
/** Network function and command. */
const commands = { capabilities: 0x0638, privilege: 0x063b, close: 0x063c, status: 0x0001, control: 0x0002 };
const codes = { ok: 0, wrongAlgorithm: 0x04, overLimit: 0x81, busy: 0xc0, unknown: 0xc1 };
const sha256 = 3;

type Part = Uint8Array | readonly number[];
const bytes = (...parts: Part[]): Buffer => Buffer.concat(parts.map((part) => Uint8Array.from(part)));
const hmac = (key: Buffer, ...parts: Part[]): Buffer =>
  createHmac('sha256', key)
    .update(bytes(...parts))
    .digest();
const checksummed = (part: number[]): number[] => [...part, -part.reduce((sum, byte) => sum + byte) & 0xff];

export class Cipher17Bmc {
  readonly executed: ('off' | 'reset')[] = [];
  /** What happens to the next power commands. */
  readonly faults: ('lost' | 'busy' | 'unanswered')[] = [];
  /** Of each response to RAKP 1, which ipmitool never retransmits. */
  handshakeDelayMs = 0;
  /** 3: operator, 4: administrator. */
  privilegeLimit = 4;
  private readonly socket = createSocket('udp6');
  private readonly password: Buffer;
  private readonly id = randomBytes(4);
  private readonly guid = randomBytes(16);
  private readonly timers: NodeJS.Timeout[] = [];
  private clientId = bytes();
  private clientRandom = bytes();
  private sessionKey = bytes();

  constructor(password: string) {
    this.password = Buffer.from(password);
    this.socket.on('message', (datagram, { port, address }) => {
      const response = this.respond(datagram);
      if (response === null) return;
      const delayMs = datagram[5] === payloads.rakp1 ? this.handshakeDelayMs : 0;
      this.timers.push(setTimeout(() => this.socket.send(bytes(rmcp, response), port, address), delayMs));
    });
  }

  /** Returns its URL. */
  async listen(): Promise<string> {
    await once(this.socket.bind(0, '::1'), 'listening');
    return `ipmi://admin@[::1]:${this.socket.address().port}`;
  }

  stop(): void {
    this.timers.forEach(clearTimeout);
    this.socket.close();
  }

  private respond(datagram: Buffer): Buffer | null {
    if (datagram[4] !== rmcpPlus) {
      const message = this.message(datagram.subarray(14));
      return message && bytes(Buffer.alloc(9), [message.length], message);
    }
    const type = datagram[5]!;
    const payload = datagram.subarray(16, 16 + datagram.readUInt16LE(14));
    if (type === payloads.sealed) return this.sealed(payload, datagram.subarray(10, 14));
    const response = bytes(payload.subarray(0, 1), this.handshake(type, payload));
    return bytes([rmcpPlus, type + 1], Buffer.alloc(8), [response.length, 0], response);
  }

  private handshake(type: number, payload: Buffer): Buffer {
    if (type === payloads.open) {
      this.clientId = payload.subarray(4, 8);
      if (payload[12] !== sha256) return bytes([codes.wrongAlgorithm, 0, 0], this.clientId);
      return bytes([codes.ok, this.privilegeLimit, 0], this.clientId, this.id, payload.subarray(8));
    }
    const head = bytes([codes.ok, 0, 0], this.clientId);
    if (type === payloads.rakp3)
      return bytes(head, hmac(this.sessionKey, this.clientRandom, this.id, this.guid).subarray(0, 16));
    this.clientRandom = payload.subarray(8, 24);
    const random = randomBytes(16);
    const roleAndUser = bytes(payload.subarray(24, 25), payload.subarray(27));
    this.sessionKey = hmac(this.password, this.clientRandom, random, roleAndUser);
    const proof = hmac(
      this.password,
      this.clientId,
      this.id,
      this.clientRandom,
      random,
      this.guid,
      roleAndUser,
    );
    return bytes(head, random, this.guid, proof);
  }

  private sealed(payload: Buffer, sequence: Buffer): Buffer | null {
    const integrityKey = hmac(this.sessionKey, Buffer.alloc(20, 1));
    const key = hmac(this.sessionKey, Buffer.alloc(20, 2)).subarray(0, 16);
    const iv = payload.subarray(0, 16);
    const message = this.message(
      createDecipheriv('aes-128-cbc', key, iv).setAutoPadding(false).update(payload.subarray(16)),
    );
    if (message === null) return null;
    const padding = Array.from({ length: 15 - (message.length % 16) }, (_, i) => i + 1);
    const body = bytes(
      iv,
      createCipheriv('aes-128-cbc', key, iv).update(bytes(message, padding, [padding.length])),
    );
    const trailer = [0xff, 0xff, 2, 0x07];
    const signed = bytes(
      [rmcpPlus, payloads.sealed],
      this.clientId,
      sequence,
      [body.length, 0],
      body,
      trailer,
    );
    return bytes(signed, hmac(integrityKey, signed).subarray(0, 16));
  }

  private message(request: Buffer): Buffer | null {
    const [to = 0, netFn = 0, , from = 0, sequence = 0, command = 0, argument = 0] = request;
    const result = this.execute(((netFn >> 2) << 8) | command, argument);
    return result && bytes(checksummed([from, netFn | 4]), checksummed([to, sequence, command, ...result]));
  }

  private execute(command: number, argument: number): number[] | null {
    switch (command) {
      case commands.capabilities:
        return [codes.ok, 1, 0x80, 0x04, 0x02, 0, 0, 0, 0];
      case commands.privilege:
        return argument > this.privilegeLimit ? [codes.overLimit] : [codes.ok, argument];
      case commands.close:
        return [codes.ok];
      case commands.status:
        return [codes.ok, this.executed.includes('off') ? 0 : 1, 0, 0];
      case commands.control: {
        const fault = this.faults.shift();
        if (fault === 'busy') return [codes.busy];
        if (fault !== 'lost') this.executed.push(argument === 0 ? 'off' : 'reset');
        return fault === undefined ? [codes.ok] : null;
      }
      default:
        return [codes.unknown];
    }
  }
}
