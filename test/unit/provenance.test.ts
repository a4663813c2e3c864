/** Which definitions `falcon unprotect` gives to libvirt without a review. */
import { createHash } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { placeholderXml, readPlaceholder } from '../../src/adapters/libvirt/placeholder.js';
import type { Placeholder } from '../../src/adapters/libvirt/placeholder.js';
import { mediaDirectory } from '../../src/api/cluster.js';
import type { ClusterPlace } from '../../src/api/lifecycle.js';
import { hostedClusters } from '../../src/hosts/unit.js';
import { unverifiedPart } from '../../src/operations/libvirt/provenance.js';
import { temporaryDirectory } from '../support/directory.js';

const stored =
  '<domain><vcpu>1</vcpu><devices><interface><source bridge="br0"/></interface></devices></domain>';
const digest = createHash('sha256').update(stored).digest('hex');
const directory = temporaryDirectory(t);
mkdirSync(mediaDirectory(directory));
writeFileSync(join(mediaDirectory(directory), digest), stored);

function placeAt(directory: string, netns: string | null): ClusterPlace {
  return { directory, config: { nodes: [{ netns, ssh: null }] } } as unknown as ClusterPlace;
}

function placeholderWith(noted: Partial<Placeholder>): Placeholder | null {
  const earlier = { directory, autostart: false, images: null, original: null, digest: null, bridges: [] };
  return readPlaceholder(placeholderXml(stored, { ...earlier, ...noted }, 'shop'));
}

const place = placeAt(join(hostedClusters, 'shop'), null);

for (const [release, placeholder, bridge] of [
  ['this', placeholderWith({ digest, bridges: ['br1'], directory: join(directory, 'gone') }), 'br1'],
  ['an earlier', placeholderWith({}), 'br0'],
] as const) {
  void t.test(`a domain that ${release} release has protected`, async (t) => {
    const own = { place, stored, placeholder, bridges: [bridge] };
    t.equal(unverifiedPart(own), null);
    t.equal(unverifiedPart({ ...own, bridges: ['storage'] }), 'bridges');
    t.equal(unverifiedPart({ ...own, stored: stored.replace('>1<', '>64<') }), 'hardware');
    t.equal(unverifiedPart({ ...own, stored: null }), 'hardware', 'the configuration has lost its domain');
    t.equal(unverifiedPart({ ...own, placeholder: null }), 'hardware', 'on another host');
  });
}

void t.test('a configuration is trusted only if no other host takes part', async (t) => {
  const derived = { stored: null, placeholder: null, bridges: [] };
  t.equal(unverifiedPart({ ...derived, place: placeAt(directory, 'h1') }), null);
  t.equal(unverifiedPart({ ...derived, place: placeAt(directory, null) }), 'hardware');
  t.equal(unverifiedPart({ ...derived, place: placeAt(place.directory, 'h1') }), 'hardware');
});
