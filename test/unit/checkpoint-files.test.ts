/** What the last sync carries besides the disks. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import t from 'tap';

import { checkpointFiles } from '../../src/adapters/disks/checkpoint-files.js';
import { DiskGenerations } from '../../src/guest/generations.js';
import { temporaryDirectory } from '../support/directory.js';

void t.test("the UEFI variables travel with the disks' history", async (t) => {
  const directory = temporaryDirectory(t);
  const [state, source, target] = ['state', 'source', 'target'].map((name) => join(directory, name)) as [
    string,
    string,
    string,
  ];
  const generations = new DiskGenerations([8]);
  generations.advance(7);
  writeFileSync(source, 'a new boot entry');
  writeFileSync(target, 'old');

  checkpointFiles.create(state, generations.export(0));
  checkpointFiles.detach(state);
  await checkpointFiles.installFirmware(state, target);
  t.equal(readFileSync(target, 'utf8'), 'old', 'a source without variables erases none');

  checkpointFiles.create(state, generations.export(0), source);
  t.same(checkpointFiles.detach(state).lineage, generations.lineage);
  await checkpointFiles.installFirmware(state, target);
  t.equal(readFileSync(target, 'utf8'), 'a new boot entry');
});
