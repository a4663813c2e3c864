import { isSettingName, type Setting, settingTable } from '../../fleet/settings.js';
import { exitCodes, FalconError } from '../../lib/errors.js';
import { fleetStatus, orderFleet } from '../../operations/fleet/fleet.js';
import type { Command, Options, Output } from '../command.js';
import { fleetOption, openFleet, scopeOf, scopeOptions } from '../fleet.js';
import { aligned } from '../columns.js';

const about =
  'With host HA, a failed host is reset through its BMC, and powered off if that does not help. It applies\n' +
  'to a host if it is enabled for the host, its cluster, its zone or the whole fleet, and disabled for none\n' +
  'of them.';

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
  summary: 'enable automatic host reset and fencing',
  about,
  placeless: true,
  options: { ...fleetOption, ...scopeOptions },
  run: (_directory, options, output) => turn(true, options, output),
};

export const haDisable: Command = {
  name: 'ha disable',
  summary: 'disable automatic host reset and fencing',
  about,
  placeless: true,
  options: { ...fleetOption, ...scopeOptions },
  run: (_directory, options, output) => turn(false, options, output),
};

export const haSet: Command = {
  name: 'ha set',
  summary: 'show or change the thresholds and timeouts of host HA',
  about:
    'NAME=VALUE sets a value for a host, a cluster, a zone or the whole fleet; the narrowest scope applies.\n' +
    'NAME= removes it. Without an argument it shows all settings. Names and units are those of CloudStack.',
  operand: 'NAME=VALUE',
  placeless: true,
  options: { ...fleetOption, ...scopeOptions, json: { type: 'boolean', help: 'print the settings as JSON' } },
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
