/** A question comes before the lock, so what it was about is compared again under the lock. */
import { PassThrough } from 'node:stream';

import t from 'tap';

import type { Options } from '../../src/cli/command.js';
import { consentTo, withQuestions } from '../../src/cli/consent.js';

void t.test('the operator is asked again if the loss has changed since the answer', async (t) => {
  const stdin = Object.assign(new PassThrough(), { isTTY: true });
  t.intercept(process, 'stdin', { value: stdin });
  const said: string[] = [];
  const say = (line: string): void => {
    said.push(line);
    if (line.endsWith('type shop:')) setImmediate(() => stdin.write('shop\n'));
  };
  const losses = ['one write', 'two writes', 'two writes'];
  const lost = await withQuestions({ out: say, say }, (output) => {
    const loss = losses.shift()!;
    const confirm = consentTo('To boot', 'no', { flag: () => false } as unknown as Options, output);
    confirm({ lines: [loss], wanted: 'shop' });
    return Promise.resolve(loss);
  });
  t.equal(lost, 'two writes');
  t.same(said, [
    ...['one write', 'To boot, type shop:'],
    ...['the VM has changed since that question', 'two writes', 'To boot, type shop:'],
  ]);
});
