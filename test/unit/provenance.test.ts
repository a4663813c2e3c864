/** Which definitions `falcon unprotect` gives to libvirt without a review. */
import { createHash } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { type Placeholder, placeholderXml, readPlaceholder } from '../../src/adapters/libvirt/placeholder.js';
import { mediaDirectory } from '../../src/api/directory/cluster.js';
import { changedPart, wasAdoptedHere } from '../../src/operations/libvirt/provenance.js';
import { temporaryDirectory } from '../support/directory.js';

const stored =
  '<domain><vcpu>1</vcpu><devices><interface><source bridge="br0"/></interface></devices></domain>';
const digest = createHash('sha256').update(stored).digest('hex');
const directory = temporaryDirectory(t);
mkdirSync(mediaDirectory(directory));
writeFileSync(join(mediaDirectory(directory), digest), stored);

function placeholderWith(noted: Partial<Placeholder>): Placeholder | null {
  const earlier = { directory, autostart: false, images: null, original: null, digest: null, bridges: [] };
  return readPlaceholder(placeholderXml(stored, { ...earlier, ...noted }, 'shop'));
}

const larger = stored.replace('>1<', '>64<');

void t.test('a domain must match what this host has recorded', async (t) => {
  const own = { stored, placeholder: placeholderWith({ digest, bridges: ['br1'] }), bridges: ['br1'] };
  t.equal(changedPart(own), null);
  t.equal(changedPart({ ...own, bridges: ['storage'] }), 'bridges');
  t.equal(changedPart({ ...own, stored: larger }), 'hardware');
  t.equal(changedPart({ ...own, stored: null }), 'hardware', 'the configuration has lost its domain');
});

void t.test('without a record the command needs no further option', async (t) => {
  for (const placeholder of [null, placeholderWith({})])
    for (const domain of [null, stored])
      t.equal(changedPart({ stored: domain, placeholder, bridges: ['br1'] }), null);
});

void t.test("an earlier release's domain is known by the operator's directory", async (t) => {
  t.ok(wasAdoptedHere(stored, placeholderWith({})!));
  t.notOk(wasAdoptedHere(larger, placeholderWith({})!));
});
