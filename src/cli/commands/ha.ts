import { isSettingName, settingTable } from '../../fleet/settings.js';
import type { Setting } from '../../fleet/settings.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { fleetStatus, orderFleet } from '../../operations/fleet.js';
import type { Command, Options, Output } from '../command.js';
import { fleetOption, openFleet, scopeOf, scopeOptions } from '../fleet.js';
import { aligned } from '../status-printer.js';

const about =
  'With host HA a host that fails is reset, and switched off if that does not help. It is on for a host if it was switched on for the host, its\n' +
  'cluster, its zone or all, and off for none of them.';

async function turn(on: boolean, options: Options, output: Output): Promise<number> {
  const scope = scopeOf(options);
  const fleet = openFleet(options);
  await orderFleet(fleet, { type: 'switch', scope, on });
  output.out(
    `host HA is ${on ? 'on' : 'off'} for ${scope === null ? 'all hosts' : `${scope.kind} ${scope.name}`}`,
  );
  if (!on) return exitCodes.ok;
  const { switches } = await fleetStatus(fleet);
  const off = Object.entries(switches).flatMap(([key, isOn]) => (isOn ? [] : [key]));
  if (off.length > 0)
    output.say(
      `it was switched off for ${off.join(', ')}, and stays off there until it is enabled for the same`,
    );
  return exitCodes.ok;
}

export const haEnable: Command = {
  name: 'ha enable',
  summary: 'let failed hosts be reset and switched off',
  about,
  placeless: true,
  options: { ...fleetOption, ...scopeOptions },
  run: (_directory, options, output) => turn(true, options, output),
};

export const haDisable: Command = {
  name: 'ha disable',
  summary: 'touch no power, whatever happens',
  about,
  placeless: true,
  options: { ...fleetOption, ...scopeOptions },
  run: (_directory, options, output) => turn(false, options, output),
};

export const haSet: Command = {
  name: 'ha set',
  summary: 'change thresholds, periods and timeouts, or show them',
  about:
    'NAME=VALUE sets one for a host, a cluster, a zone or all; the narrowest counts. NAME= goes back to what a wider one says. Without it all\n' +
    'settings are shown. Names and units are those of CloudStack.',
  operand: 'NAME=VALUE',
  placeless: true,
  options: { ...fleetOption, ...scopeOptions, json: { type: 'boolean', help: 'what was set, as JSON' } },
  async run(_directory, options, output) {
    const fleet = openFleet(options);
    const given = options.value('NAME=VALUE');
    if (given === null) {
      const { settings } = await fleetStatus(fleet);
      if (options.flag('json')) output.out(JSON.stringify(settings));
      else for (const line of settingLines(settings)) output.out(line);
      return exitCodes.ok;
    }
    const [name = '', value] = given.split('=');
    if (!isSettingName(name) || value === undefined || Number.isNaN(Number(value)))
      throw new FalconError('USAGE', `NAME=VALUE, not ${given} (falcon ha set lists the names)`);
    await orderFleet(fleet, {
      type: 'set',
      scope: scopeOf(options),
      name,
      value: value === '' ? null : Number(value),
    });
    return exitCodes.ok;
  },
};

function settingLines(settings: Readonly<Record<string, number>>): string[] {
  const rows = Object.entries(settingTable).flatMap(([name, { fallback, unit, help }]: [string, Setting]) => [
    [name, String(settings[`all ${name}`] ?? fallback), unit, help],
    ...Object.entries(settings)
      .filter(([key]) => key.endsWith(` ${name}`) && !key.startsWith('all '))
      .map(([key, value]) => [`  ${key.slice(0, -name.length - 1)}`, String(value), unit, '']),
  ]);
  return aligned([['SETTING', 'VALUE', 'UNIT', 'WHAT'], ...rows]);
}
