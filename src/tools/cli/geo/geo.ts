/** The `geo` subcommands, for single objects and for files. */
import { createReadStream } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { systemReason } from '../../../base/lib/system-reason.ts'
import { parseDuration } from '../../../base/lib/units.ts'
import { type GeoFormat, geoFormats } from '../../../client/geo/export.ts'
import type { GeoFile } from '../../../client/geo/file.ts'
import { type GeoColumns, UnknownFormat } from '../../../client/geo/row.ts'
import type { GeoObject } from '../../../client/geo/types.ts'
import { connectionOptions, outputOption, withClient } from '../core/connection.ts'
import { countText, isJson, printJson, printResult } from '../core/print.ts'
import {
  exitCodes,
  type Input,
  inputOf,
  type OptionSpec,
  type Shell,
  type Subcommand,
  UsageError,
} from '../core/shell.ts'
import { integerOf } from '../streams/streams.ts'
import { fence } from './fence.ts'
import { areaOf, areaOptions, idText, metersOf, positionOf } from './text.ts'
import { watch } from './watch.ts'

const group = 'data'
const namespace = { name: 'namespace', kind: 'required', describe: 'Namespace of the objects' } as const
const id = { name: 'id', kind: 'required', describe: 'Object ID' } as const
const position = [
  { name: 'latitude', kind: 'required', describe: 'Degrees, -90 to 90' },
  { name: 'longitude', kind: 'required', describe: 'Degrees, -180 to 180' },
] as const
const common = { ...outputOption, ...connectionOptions }
const errorsShownMax = 20

const save: Subcommand = {
  path: ['geo', 'save'],
  summary: 'Save the position of an object',
  group,
  isWrite: true,
  positionals: [namespace, id, ...position],
  options: {
    ex: { kind: 'text', describe: 'Expire the object after this time, such as 30s or 7d' },
    ...common,
  },
  examples: [['geo save fleet truck7 33.5 -112.2', 'creates or moves the object']],
  run: (input, shell) =>
    withClient(input, shell, async client => {
      const [space, object, latitude, longitude] = input.positionals as [string, string, string, string]
      const { ex } = input.options
      const ms = ex === undefined ? undefined : parseDuration(String(ex))
      if (ex !== undefined && (ms === undefined || ms < 1_000))
        throw new UsageError([`--ex: ${JSON.stringify(ex)} is not a duration of at least 1s`])
      const point = positionOf(latitude, longitude, 'position')
      await client.geo.save(space, object, point, ms === undefined ? {} : { ex: Math.floor(ms / 1_000) })
      printResult(input, shell, { outcome: 'applied' }, 'OK')
    }),
}

const get: Subcommand = {
  path: ['geo', 'get'],
  summary: 'Print the position of an object',
  group,
  positionals: [namespace, id],
  options: common,
  run: (input, shell) =>
    withClient(input, shell, async client => {
      const found = await client.geo.get(input.positionals[0]!, input.positionals[1]!)
      printResult(input, shell, found, found === null ? '(nil)' : `${found.latitude} ${found.longitude}`)
    }),
}

const within: Subcommand = {
  path: ['geo', 'within'],
  summary: 'List the objects in an area',
  group,
  positionals: [namespace],
  options: { ...areaOptions, ...common },
  examples: [
    ['geo within fleet --circle 33.46,-112.26,20km', 'prints the ID, latitude and longitude of each'],
  ],
  run: (input, shell) => {
    const area = areaOf(input.options)
    return withClient(input, shell, async client => {
      for await (const object of client.geo.within(input.positionals[0]!, area)) show(input, shell, object)
    })
  },
}

const nearest: Subcommand = {
  path: ['geo', 'nearest'],
  summary: 'List the objects nearest to a position, with distances in meters',
  group,
  positionals: [namespace, ...position],
  options: {
    count: { kind: 'text', describe: 'Maximum number of results', fallback: '10' },
    within: { kind: 'text', describe: 'Maximum distance, such as 5km' },
    ...common,
  },
  run: (input, shell) =>
    withClient(input, shell, async client => {
      const [space, latitude, longitude] = input.positionals as [string, string, string]
      const { count = '10', within } = input.options
      const objects = await client.geo.nearest(space, positionOf(latitude, longitude, 'position'), {
        count: integerOf(count, '--count', 1, 1_000_000),
        within: within === undefined ? undefined : metersOf(String(within), '--within'),
      })
      for (const object of objects) show(input, shell, object, object.meters)
    }),
}

const exportAll: Subcommand = {
  path: ['geo', 'export'],
  whenOutputCloses: () => 'fail',
  summary: 'Write all objects of a namespace to standard output',
  group,
  positionals: [namespace],
  options: {
    format: { kind: 'text', describe: 'Output format', choices: geoFormats, fallback: 'csv' },
    ...connectionOptions,
  },
  examples: [['geo export fleet --format geojson > fleet.geojson', 'for maps and GIS programs']],
  run: (input, shell) =>
    withClient(input, shell, async client => {
      const format = input.options.format as GeoFormat | undefined
      for await (const text of client.geo.export(input.positionals[0]!, { format })) {
        shell.stdout.write(text)
        await shell.stdout.drained?.()
      }
    }),
}

const importOptions: Readonly<Record<string, OptionSpec>> = {
  file: { kind: 'text', alias: 'f', describe: 'Read from a file', isFile: true },
  id: { kind: 'text', describe: 'Column or property with the IDs' },
  lat: { kind: 'text', describe: 'Column or property with the latitudes', elsewhere: ['latitude'] },
  lon: { kind: 'text', describe: 'Column or property with the longitudes', elsewhere: ['longitude', 'lng'] },
  'skip-bad': { kind: 'boolean', describe: 'Skip invalid rows and save the rest' },
  ...common,
}

const importAll: Subcommand = {
  path: ['geo', 'import'],
  summary: 'Save the objects in a CSV, GeoJSON or JSON lines file',
  group,
  isWrite: true,
  positionals: [namespace],
  options: importOptions,
  examples: [['geo import fleet --file trucks.csv --id plate', 'uses the column plate as the ID']],
  notes:
    'Columns are recognized by names such as id, name, stop_id, lat, latitude, stop_lat, lon and lng. If any row is invalid,\n' +
    'it is reported with its line and nothing is saved, unless you pass --skip-bad.',
  run: async (input, shell) => {
    const { id, lat, lon } = input.options as GeoColumns
    const { objects, replaced, errors, warnings } = await readFile(await bytesIn(input, shell), {
      id,
      lat,
      lon,
    })
    for (const warning of warnings) shell.stderr.write(`warning: ${warning}\n`)
    for (const error of errors.slice(0, errorsShownMax)) shell.stderr.write(`${error}\n`)
    if (errors.length > errorsShownMax) shell.stderr.write(`… and ${errors.length - errorsShownMax} more\n`)
    if (errors.length > 0 && input.options['skip-bad'] !== true) {
      if (isJson(input)) printJson(shell.stdout, { outcome: 'not_applied', errors })
      else shell.stderr.write('nothing was saved; --skip-bad skips these rows\n')
      return exitCodes.failed
    }
    return await withClient(input, shell, async client => {
      await client.geo.saveAll(input.positionals[0]!, objects.values())
      const summary = [
        `saved ${countText(objects.size, 'object')}`,
        ...(replaced > 0 ? [`${countText(replaced, 'row')} replaced by a later row with the same ID`] : []),
        ...(errors.length > 0 ? [`${countText(errors.length, 'row')} skipped`] : []),
      ]
      const json = { outcome: 'applied', objects: objects.size, replaced, skipped: errors.length }
      printResult(input, shell, json, summary.join('; '))
    })
  },
}

export const geoSubcommands: readonly Subcommand[] = [
  save,
  get,
  within,
  nearest,
  watch,
  fence,
  importAll,
  exportAll,
]

function show(input: Input, shell: Shell, object: GeoObject<Buffer>, meters?: number): void {
  const { id, latitude, longitude } = object
  const distance = meters === undefined ? {} : { meters }
  const far = meters === undefined ? '' : ` ${meters.toFixed(1)}`
  const json = { id: jsonOf(id), latitude, longitude, ...distance }
  printResult(input, shell, json, `${idText(id)} ${latitude} ${longitude}${far}`)
}

/** Throws UsageError. */
async function readFile(saved: Buffer, columns: GeoColumns): Promise<GeoFile> {
  const { geoFileText, readGeoFile } = await import('../../../client/geo/file.ts')
  try {
    return readGeoFile(geoFileText(saved), columns)
  } catch (error) {
    throw error instanceof UnknownFormat ? new UsageError([error.message]) : error
  }
}

async function bytesIn({ options: { file } }: Input, shell: Shell): Promise<Buffer> {
  const stream = file === undefined ? inputOf(shell) : createReadStream(String(file))
  if (stream === null) throw new UsageError(['standard input is not available at the prompt; use --file'])
  return await buffer(stream).catch(error => {
    shell.signal.throwIfAborted()
    throw new UsageError([`--file ${file}: ${systemReason(error)}`])
  })
}
