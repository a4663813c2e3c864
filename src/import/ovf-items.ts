/** The devices of an OVF descriptor, for its default deployment option. */
import { bounds } from '../lib/bounds.js';
import type { Differences } from './differences.js';
import { refuse } from './refusal.js';
import type { XmlElement } from './xml.js';

/** ResourceType of CIM_ResourceAllocationSettingData. */
const resourceTypes = {
  cpu: ['3'],
  memory: ['4'],
  controller: ['5', '6', '20'],
  nic: ['10', '11'],
  cdrom: ['15', '16'],
  disk: ['17', '31'],
} as const;

export type ItemKind = keyof typeof resourceTypes | 'other';

const itemTags = ['Item', 'StorageItem', 'EthernetPortItem'];

/** The names and the place of a device, and oVirt's bookkeeping. */
const descriptive = [
  ...['Caption', 'Description', 'ElementName', 'Name', 'Alias', 'Type', 'Device', 'AllocationUnits'],
  ...['Parent', 'AddressOnParent', 'Template', 'ApplicationList', 'StorageId', 'StoragePoolId'],
  ...['CreationDate', 'LastModified', 'last_modified_date'],
];

export class OvfItem {
  /** A later one overrides the fields of an earlier one. */
  readonly elements: XmlElement[];

  constructor(element: XmlElement) {
    this.elements = [element];
  }

  get id(): string {
    return this.field('InstanceID') || this.field('InstanceId');
  }

  get kind(): ItemKind {
    const type = this.field('ResourceType');
    const kinds = Object.keys(resourceTypes) as (keyof typeof resourceTypes)[];
    return kinds.find((kind) => resourceTypes[kind].some((one) => one === type)) ?? 'other';
  }

  /** For the report; never empty. */
  get name(): string {
    const names = ['ElementName', 'Caption', 'Description', 'Device', 'ResourceSubType'];
    const name = names.map((one) => this.field(one)).find((one) => one !== '');
    return name ?? `a device of resource type ${this.field('ResourceType') || 'none'}`;
  }

  /** Empty if it is absent. */
  field(name: string): string {
    return this.elements.map((element) => element.child(name)).findLast((one) => one !== null)?.text ?? '';
  }

  /** The report names the whole device, so it need not name its fields. */
  done(): this {
    for (const element of this.elements) element.done();
    return this;
  }
}

export interface OvfHardware {
  readonly items: readonly OvfItem[];
  /** Those that only other deployment options have. */
  readonly optional: readonly OvfItem[];
}

/** An appliance may come in several sizes. The default one is taken. Errors: IMAGE_UNUSABLE. */
export function readItems(
  envelope: XmlElement,
  section: XmlElement | null,
  differences: Differences,
): OvfHardware {
  const options = envelope.child('DeploymentOptionSection')?.done().children('Configuration') ?? [];
  const chosen = (options.find((one) => isTrue(one.attribute('default'))) ?? options[0])?.attribute('id');
  if (options.length > 1) differences.warning(`of ${options.length} deployment options, ${chosen} was taken`);
  const [items, optional]: [OvfItem[], OvfItem[]] = [[], []];
  for (const element of itemTags.flatMap((name) => section?.children(name) ?? [])) {
    element.ignore('InstanceID', 'InstanceId', ...descriptive);
    const item = new OvfItem(element);
    const wanted = element.attribute('configuration')?.trim().split(/\s+/) ?? [];
    // The others are the limits of a range.
    if (!['normal', null].includes(element.attribute('bound'))) item.done();
    else if (chosen != null && wanted.some((one) => one !== '') && !wanted.includes(chosen))
      optional.push(item.done());
    else add(items, item);
    if (items.length > bounds.importMembersMax)
      refuse(`the OVF descriptor lists more than ${bounds.importMembersMax} devices`);
  }
  return { items, optional };
}

/** As XML Schema writes it. */
export function isTrue(value: string | null | undefined): boolean {
  return /^(true|1)$/i.test(value ?? '');
}

/** A deployment option changes a device by repeating its id. Otherwise a repeated id is a slip, and both devices are real. */
function add(items: OvfItem[], item: OvfItem): void {
  const optionsOf = ({ elements }: OvfItem): (string | null)[] =>
    elements.map((one) => one.attribute('configuration'));
  const [{ id, kind }, [option = null]] = [item, optionsOf(item)];
  const base = items.find(
    (one) => id !== '' && one.id === id && one.kind === kind && !optionsOf(one).includes(option),
  );
  if (base === undefined) items.push(item);
  else base.elements.push(...item.elements);
}
