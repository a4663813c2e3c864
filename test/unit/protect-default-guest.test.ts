/** What `falcon protect` makes of a domain's USB redirections, and of the addresses that libvirt knows. */
import t from 'tap';

import { DomainXml } from '../../src/adapters/libvirt/domain-xml.js';
import { Findings } from '../../src/operations/create/findings.js';
import { guestAddress } from '../../src/operations/libvirt/guest-address.js';
import { planUnplugging, unplug } from '../../src/operations/libvirt/usb-redirections.js';

const mac = '52:54:00:00:00:01';
const redirection = (alias: string): string =>
  `<redirdev bus='usb' type='spicevmc'><alias name='${alias}'/></redirdev>`;
const text =
  `<domain><name>shop</name><devices><interface type='user'><mac address='${mac}'/></interface>` +
  `${redirection('redir0')}${redirection('redir1')}</devices></domain>`;

void t.test('a redirection in use is named, and never unplugged', async (t) => {
  let used = 'redir1';
  const commands: string[] = [];
  const domain = {
    execute: (_command: string, args: object = {}) => Promise.resolve(JSON.stringify(args).includes(used)),
    run: (command: string) => Promise.resolve(String(commands.push(command))),
    xml: () => Promise.resolve(text),
  };
  const findings = new Findings(false, []);
  const planned = await planUnplugging(domain, new DomainXml(text), 'given', findings);
  t.match(findings.obstacles, [{ what: /^the USB redirection redir1 is in use/ }]);
  t.same(
    planned.map(({ alias }) => alias),
    ['redir0'],
  );
  used = 'redir0';
  await t.rejects(unplug(domain, planned), { code: 'MIGRATION_FAILED', message: /redir0 is in use now/ });
  t.same(commands, []);
});

void t.test("the agent's and the lease's addresses have their prefix length", async (t) => {
  const found = (tables: Readonly<Record<string, readonly string[]>>): Promise<unknown> => {
    const run = (...words: string[]): Promise<string> => {
      const rows = tables[words.at(-1)!];
      return rows === undefined ? Promise.reject(new Error('no agent')) : Promise.resolve(rows.join('\n'));
    };
    const [xml, quiet] = [new DomainXml(text), { out: (): void => undefined, say: (): void => undefined }];
    return guestAddress({ domain: { run }, xml, live: xml, given: null }, new Findings(false, []), quiet);
  };
  const agent = [
    ' docker0  02:42:00:00:00:01  ipv4  172.17.0.1/16',
    ` eth0  ${mac}  ipv4  169.254.3.4/16`,
    ` eth0  ${mac}  ipv4  10.1.2.3/20`,
  ];
  const lease = [` vnet0  ${mac}  ipv4  192.168.122.9/25`];
  t.same(await found({ agent, lease }), { address: '10.1.2.3', prefix: 20 });
  t.same(await found({ lease }), { address: '192.168.122.9', prefix: 25 });
  t.same(await found({ agent: [` eth0  ${mac}  ipv4  10.1.2.255/32`] }), {
    address: '10.1.2.255',
    prefix: 23,
  });
});
