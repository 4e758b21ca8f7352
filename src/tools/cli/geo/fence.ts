/** `geo fence`: manages areas whose events are written to a stream. */
import type { GeoFence } from '../../../client/geo/geo.ts'
import type { GeoArea, GeoFenceEvent } from '../../../client/geo/types.ts'
import { connectionOptions, outputOption, withClient } from '../core/connection.ts'
import { isJson, printJson, printResult } from '../core/print.ts'
import { type Input, type Subcommand, UsageError } from '../core/shell.ts'
import { areaOf, areaOptions } from './text.ts'

const events: readonly GeoFenceEvent[] = ['enter', 'exit', 'inside']

export const fence: Subcommand = {
  path: ['geo', 'fence'],
  summary: 'Write events to a stream when objects enter, leave or move within an area',
  group: 'data',
  isWrite: true,
  positionals: [
    { name: 'action', kind: 'required', describe: 'What to do', choices: ['create', 'list', 'delete'] },
    { name: 'fence', kind: 'optional', describe: 'Fence name' },
  ],
  options: {
    namespace: { kind: 'text', describe: 'Namespace whose objects the fence tracks' },
    events: { kind: 'text', describe: 'Stream for the events; created if necessary' },
    ...areaOptions,
    detect: { kind: 'text', describe: `Report only these events; any of ${events.join(',')}` },
    initial: { kind: 'boolean', describe: 'Report enter for objects that are already in the area' },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    [
      'geo fence create depot --namespace fleet --circle 33.46,-112.26,6km --events depot-events',
      'then: consume depot-events --follow',
    ],
    ['geo fence list --namespace fleet', 'prints one fence per line'],
  ],
  run: (input, shell) => {
    const [action, name] = input.positionals
    const space = textOf(input, 'namespace')
    if (action === 'list')
      return withClient(input, shell, async client => {
        const fences = await client.geo.fences(space)
        if (isJson(input)) printJson(shell.stdout, fences)
        else for (const each of fences) shell.stdout.write(`${lineOf(each)}\n`)
      })
    if (name === undefined) throw new UsageError([`geo fence ${action}: the fence name is missing`])
    if (action === 'delete')
      return withClient(input, shell, async client => {
        const existed = await client.geo.deleteFence(space, name)
        printResult(input, shell, { outcome: 'applied', deleted: existed }, existed ? 'OK' : '(nil)')
      })
    const options = {
      area: areaOf(input.options),
      stream: textOf(input, 'events'),
      detect: eventsOf(input.options.detect),
      initial: input.options.initial === true,
    }
    return withClient(input, shell, async client => {
      await client.geo.createFence(space, name, options)
      printResult(input, shell, { outcome: 'applied' }, 'OK')
    })
  },
}

/** Throws UsageError. */
function textOf({ options }: Input, name: string): string {
  if (options[name] === undefined) throw new UsageError([`--${name} is missing`])
  return String(options[name])
}

/** Throws UsageError. */
function eventsOf(given: unknown): readonly GeoFenceEvent[] | undefined {
  if (given === undefined) return undefined
  const names = String(given).split(/[\s,]+/)
  const found = events.filter(event => names.includes(event))
  if (found.length > 0 && names.every(each => (events as readonly string[]).includes(each))) return found
  throw new UsageError([`--detect: ${JSON.stringify(given)} is not one or more of ${events.join(',')}`])
}

function lineOf({ name, area, stream, detect }: GeoFence): string {
  return `${name} ${areaText(area)} ${detect.join(',')} → ${stream}`
}

function areaText(area: GeoArea): string {
  if ('circle' in area) return `circle ${Object.values(area.circle).join(',')}m`
  if ('box' in area) return `box ${Object.values(area.box).join(',')}`
  return `polygon ${area.polygon.map(({ latitude, longitude }) => `${latitude},${longitude}`).join(',')}`
}
