/**
 * Power controls as hosts have them: one process for each, which a power control's client talks to as it would to a real one. ipmi_sim speaks IPMI 2.0 over the network;
 * the Redfish service is this file's. What they switch is for whoever makes them to say, and may take as long as it likes.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { chmodSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:https';
import { join } from 'node:path';

export type PowerOrder = 'on' | 'off' | 'reset';

export interface Switched {
  /** What the control says when it is asked. */
  power(): 'on' | 'off';
  order(order: PowerOrder): void;
}

export interface BmcOptions extends Switched {
  readonly directory: string;
  readonly address: string;
  readonly port: number;
  readonly password: string;
  /** Words before the command: where the control runs. */
  readonly where?: readonly string[];
}

const pollMs = 20;

/**
 * ipmi_sim asks a program for each order, and answers nobody while that runs. So the program leaves the order in a folder, and reads
 * what the power is from a file there.
 */
export class IpmiBmc {
  readonly child: ChildProcess;
  private readonly timer: NodeJS.Timeout;
  private readonly options: BmcOptions;
  private readonly folder: string;

  constructor(options: BmcOptions) {
    this.options = options;
    const { directory, address, port, password } = options;
    this.folder = join(directory, `bmc-${port}`);
    const file = (name: string): string => join(this.folder, name);
    mkdirSync(file('orders'), { recursive: true });
    mkdirSync(file('state'));
    this.tell();
    writeFileSync(
      file('power'),
      `#!/bin/sh
case "$2 $3 $4" in
  "get power "*) read -r power <${file('is')}; echo "power:$power" ;;
  "set power 1") : >${file('orders')}/on ;;
  "set power 0") : >${file('orders')}/off ;;
  "set reset "*) : >${file('orders')}/reset ;;
esac
`,
    );
    chmodSync(file('power'), 0o755);
    writeFileSync(
      file('lan.conf'),
      `name "bmc"
set_working_mc 0x20
startlan 1
  addr ${address} ${port}
  priv_limit admin
  allowed_auths_admin none md2 md5 straight
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "${file('power')} host"
user 2 true "admin" "${password}" admin 10 none md2 md5 straight
`,
    );
    writeFileSync(
      file('cmd'),
      `mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02 persist_sdr
sel_enable 0x20 1000 0x0a
mc_enable 0x20
`,
    );
    const words = ['ipmi_sim', '-c', file('lan.conf'), '-f', file('cmd'), '-s', file('state'), '-n'];
    const [program = '', ...args] = [...(options.where ?? []), ...words];
    this.child = spawn(program, args, { stdio: 'ignore' });
    this.timer = setInterval(() => this.obey(), pollMs);
  }

  get url(): string {
    return `ipmi://admin@${this.options.address}:${this.options.port}`;
  }

  stop(): void {
    clearInterval(this.timer);
    this.child.kill('SIGKILL');
    rmSync(this.folder, { recursive: true, force: true });
  }

  private obey(): void {
    for (const order of readdirSync(join(this.folder, 'orders'))) {
      rmSync(join(this.folder, 'orders', order));
      this.options.order(order as PowerOrder);
    }
    this.tell();
  }

  private tell(): void {
    const path = join(this.folder, 'is');
    writeFileSync(`${path}.new`, `${this.options.power() === 'on' ? 1 : 0}\n`);
    renameSync(`${path}.new`, path);
  }
}

/** What DMTF's Redfish asks of a service that can switch power, and nothing else. */
export class RedfishBmc {
  /** It takes requests and answers none. */
  hangs = false;
  private readonly server: Server;
  private readonly options: BmcOptions;

  constructor(options: BmcOptions) {
    this.options = options;
    const { directory, password } = options;
    const [key, cert] = [join(directory, 'bmc.key'), join(directory, 'bmc.crt')];
    const words = [
      'req',
      '-x509',
      '-newkey',
      'rsa:2048',
      '-nodes',
      '-subj',
      '/CN=bmc',
      '-keyout',
      key,
      '-out',
      cert,
    ];
    execFileSync('openssl', words, { stdio: 'ignore' });
    const right = `Basic ${Buffer.from(`admin:${password}`).toString('base64')}`;
    const system = '/redfish/v1/Systems/1';
    const resetAt = `${system}/Actions/ComputerSystem.Reset`;
    const pages: Record<string, () => object> = {
      '/redfish/v1': () => ({ Systems: { '@odata.id': '/redfish/v1/Systems' } }),
      '/redfish/v1/Systems': () => ({ Members: [{ '@odata.id': system }] }),
      [system]: () => ({
        PowerState: options.power() === 'on' ? 'On' : 'Off',
        Actions: { '#ComputerSystem.Reset': { target: resetAt } },
      }),
    };
    const keys = { key: readFileSync(key), cert: readFileSync(cert) };
    this.server = createServer(keys, (request, response) => {
      if (this.hangs) return;
      if (request.headers.authorization !== right) return void response.writeHead(401).end();
      const page = pages[request.url ?? ''];
      if (request.method === 'GET' && page !== undefined) return void response.end(JSON.stringify(page()));
      if (request.method !== 'POST' || request.url !== resetAt) return void response.writeHead(404).end();
      let body = '';
      request.on('data', (chunk: Buffer) => (body += chunk.toString()));
      request.on('end', () => {
        const { ResetType: type } = JSON.parse(body) as { ResetType: string };
        options.order(type === 'ForceOff' ? 'off' : type === 'ForceRestart' ? 'reset' : 'on');
        response.writeHead(204).end();
      });
    });
  }

  listen(): Promise<void> {
    return new Promise((resolve) => this.server.listen(this.options.port, this.options.address, resolve));
  }

  get url(): string {
    return `redfish://admin@${this.options.address}:${this.options.port}?insecure=true`;
  }

  stop(): void {
    this.server.closeAllConnections();
    this.server.close();
  }
}
