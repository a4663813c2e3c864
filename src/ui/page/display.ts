/** The VM's display in noVNC. The server follows the VM across failovers and reboots, so one connection lasts. */
import { openDisplay } from './client.js';
import { part, show } from './dom.js';

const noVncUrl = './novnc/core/rfb.js';
const retryMs = 2000;

/** What is used of noVNC's RFB. */
interface Viewer extends EventTarget {
  viewOnly: boolean;
  scaleViewport: boolean;
  background: string;
  focus(): void;
  disconnect(): void;
  sendCtrlAltDel(): void;
}

type ViewerClass = new (target: HTMLElement, channel: object) => Viewer;

export class DisplayPanel {
  private readonly vm: string;
  private readonly writable: boolean;
  private viewer: Viewer | null = null;
  private closed = false;

  constructor(vm: string, writable: boolean) {
    this.vm = vm;
    this.writable = writable;
    this.report('connecting');
    this.follow().catch((error: unknown) => this.report(String(error)));
  }

  close(): void {
    this.report('');
    this.closed = true;
    this.viewer?.disconnect();
  }

  pressCtrlAltDel(): void {
    this.viewer?.sendCtrlAltDel();
    this.viewer?.focus();
  }

  private report(text: string): void {
    if (!this.closed) show(part('display-status'), text);
  }

  private async follow(): Promise<void> {
    const { default: Rfb } = (await import(noVncUrl)) as { default: ViewerClass };
    while (!this.closed) {
      const { channel, ended } = openDisplay(this.vm);
      const viewer = (this.viewer = new Rfb(part('screen'), channel));
      Object.assign(viewer, { viewOnly: !this.writable, scaleViewport: true, background: 'none' });
      viewer.addEventListener('connect', () => {
        this.report(this.writable ? 'connected' : 'connected · read-only');
        part('screen').scrollIntoView({ block: 'nearest' });
        viewer.focus();
      });
      this.report((await ended) || 'disconnected');
      this.viewer = null;
      // A link that never opened leaves noVNC's screen behind.
      if (!this.closed) show(part('screen'));
      await new Promise((resolve) => setTimeout(resolve, retryMs));
    }
  }
}
