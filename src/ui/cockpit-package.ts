/** The page as a package of Cockpit: the files that `falcon ui` serves, Cockpit's script, and a manifest. */
import { loadAssets } from './assets.js';
import { pagePolicy } from './guards.js';

const manifest = {
  version: 0,
  requires: { cockpit: '264' },
  menu: {
    index: {
      label: 'Falcon',
      // After Cockpit's own page of virtual machines.
      order: 61,
      keywords: [{ matches: ['vm', 'fault tolerance', 'failover', 'replica'] }],
    },
  },
  // Cockpit adds the `connect-src` of its own WebSocket.
  'content-security-policy': [...pagePolicy, "frame-ancestors 'self'"].join('; '),
};

/** The text of each file, by its path in the package's directory. */
export function cockpitFiles(): ReadonlyMap<string, string> {
  const files = new Map([['manifest.json', `${JSON.stringify(manifest, null, 2)}\n`]]);
  const script = '<script src="../base1/cockpit.js"></script>';
  for (const [path, { text }] of loadAssets()) {
    if (path === '/') files.set('index.html', text.replace('<script', `${script}\n    <script`));
    else files.set(path.slice(1), text);
  }
  return files;
}
