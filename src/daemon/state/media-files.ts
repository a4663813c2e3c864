/** Brings this host's configuration and media directory in line with the CD-ROM images of the cluster record. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';

import { type ClusterPlace, mediaDirectory } from '../../api/directory/cluster.js';
import { cdromsOf, withCdromImages } from '../../api/config/cdroms.js';
import { imagesOf, type MediaOrder } from '../../guest/media.js';
import type { ClusterRecord } from '../../guest/record.js';
import { messageOf } from '../../lib/errors.js';
import { mediaOf } from '../../lib/hardware.js';
import type { Warn } from '../../lib/side-job.js';
import type { RunningConfig } from './running-config.js';

export class MediaFollower {
  private readonly directory: string;
  private readonly running: RunningConfig;
  private readonly warn: Warn;
  private stored: MediaOrder | undefined;

  constructor(directory: string, running: RunningConfig, stored: MediaOrder | undefined, warn: Warn) {
    this.directory = directory;
    this.running = running;
    this.stored = stored;
    this.warn = warn;
  }

  /** `store` stores the record. It comes second, as `mediaAtStart` expects. Errors: its own, those of RunningConfig.change. */
  async learn(record: ClusterRecord, store: () => Promise<void>): Promise<void> {
    const { directory, running, stored } = this;
    const { media } = record;
    if (media === undefined || media === stored) return store();
    const configured = cdromsOf(running.current).flatMap(({ image }) => image ?? []);
    await running.change((config) => withCdromImages(config, media.drives));
    await store();
    this.stored = media;
    const before = [...configured, ...(stored === undefined ? [] : imagesOf(stored))];
    await removeUnusedImages({ directory, config: running.current }, record, before).catch((error: unknown) =>
      this.warn(`an ejected image is not removed: ${messageOf(error)}`),
    );
  }
}

/** A QEMU that still has one of them open keeps reading it. Errors: those of the file system. */
export async function removeUnusedImages(
  { directory, config }: ClusterPlace,
  { media }: ClusterRecord,
  images: readonly string[],
): Promise<void> {
  const used = [...mediaOf(config.vm), ...(media === undefined ? [] : imagesOf(media))];
  for (const image of images)
    if (!used.includes(image)) await rm(join(mediaDirectory(directory), image), { force: true });
}
