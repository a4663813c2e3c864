/** After a crash, a block device that was rolled back in place is not trusted, and one that the guest kept writing to is. */
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { closeSync, openSync, readFileSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';

import { DiskNoteFile } from '../../src/adapters/disks/disk-files.js';
import { DiskIdentity } from '../../src/adapters/disks/disk-identity.js';
import { DiskGenerations } from '../../src/guest/generations.js';
import { type DiskPlace, mebibyte } from '../../src/lib/disks.js';
import { temporaryDirectory } from '../support/directory.js';
import { run } from '../support/network.js';

const skip = run('losetup', '-f').status === 0 ? false : 'there are no loop devices';
const sizeMiB = 32;
const pagesPerExtent = 256;

class Member {
  private readonly directory: string;
  private readonly disks: readonly DiskPlace[];
  private readonly device: string;
  private readonly generations = new DiskGenerations([sizeMiB]);
  private identity: DiskIdentity;
  private journalPage = 20 * pagesPerExtent;

  constructor(test: Test) {
    this.directory = temporaryDirectory(test);
    const file = join(this.directory, 'backing');
    writeFileSync(file, Buffer.alloc(sizeMiB * mebibyte));
    this.device = execFileSync('losetup', ['--show', '-f', file], { encoding: 'utf8' }).trim();
    test.teardown(() => void run('losetup', '-d', this.device));
    const beside = join(this.directory, 'disk.copy');
    this.disks = [{ name: 'disk', path: this.device, beside, bytes: sizeMiB * mebibyte, bus: 'virtio-blk' }];
    const notes = new DiskNoteFile(this.directory, this.disks);
    const note = { ...notes.note, content: 'whole', servedView: 3, levelAt: 5, names: ['disk'] };
    writeFileSync(join(this.directory, 'disks.json'), JSON.stringify(note));
    this.generations.advance(1);
    this.identity = this.opened();
  }

  /** What the next start makes of the disk. */
  restart() {
    const { content } = new DiskNoteFile(this.directory, this.disks).note;
    this.identity = this.opened();
    return content;
  }

  write(page: number, bytes = randomBytes(4096)) {
    const file = openSync(this.device, 'r+');
    writeSync(file, bytes, 0, bytes.length, page * 4096);
    closeSync(file);
    this.generations.written([[Math.floor(page / pagesPerExtent), 1]]);
  }

  /** Like a file system: a superblock, data all over the disk, and a journal. */
  work() {
    this.write(0);
    for (let extent = 1; extent < 20; extent++)
      if (this.journalPage % 3 === extent % 3) this.write(extent * pagesPerExtent + (this.journalPage % 200));
    for (let count = 0; count < 10; count++) this.write(this.journalPage++);
  }

  async rounds(count: number, work = () => this.work()) {
    for (let round = 0; round < count; round++) {
      work();
      this.generations.extend(() => 9);
      await this.identity.advance({
        lastWritten: (disk) => this.generations.lastWritten(disk),
        unflushedMs: 3_600_000,
      });
    }
  }

  snapshot() {
    const content = readFileSync(this.device);
    return () => this.write(0, content);
  }

  private opened() {
    const identity = new DiskIdentity(this.directory, this.disks);
    identity.open();
    return identity;
  }
}

void t.test('a device that is rolled back is outdated', { skip }, async (t) => {
  const member = new Member(t);
  await member.rounds(5);
  const rollBack = member.snapshot();
  await member.rounds(3);
  rollBack();
  t.equal(member.restart(), 'outdated');
});

void t.test('the samples outlast a restart and an idle guest', { skip }, async (t) => {
  const member = new Member(t);
  member.write(0);
  const rollBack = member.snapshot();
  await member.rounds(5);
  t.equal(member.restart(), 'whole');
  await member.rounds(5, () => undefined);
  rollBack();
  t.equal(member.restart(), 'outdated');
});

void t.test('writes after the last round are kept', { skip }, async (t) => {
  const member = new Member(t);
  for (let rounds = 1; rounds <= 6; rounds++) {
    await member.rounds(rounds);
    member.work();
    t.equal(member.restart(), 'whole', `a crash after ${rounds} rounds`);
  }
});

void t.test('a guest that keeps rewriting the same pages is trusted', { skip }, async (t) => {
  const member = new Member(t);
  const rewrite = () => member.write(0, randomBytes(64 * 4096));
  await member.rounds(6, rewrite);
  rewrite();
  t.equal(member.restart(), 'whole');
});
