/** Located things: what `client.geo` does. Positions are exact; distances are metres. */
import { textOf } from '../../lib/saved-text.ts'
import type { Page, Value } from '../commands/reply.ts'
import type { Duration, Input } from '../commands/table.ts'
import { amount, flag, integer, oneOf, optionsOf, text, wordsOf } from '../core/options.ts'
import type { Watcher } from '../watch/watch.ts'
import { exportThings, type GeoFormat, geoFormats } from './export.ts'
import { GeoWatcher, type GeoWatchOptions } from './watch.ts'

/** Degrees. */
export interface GeoPosition {
  readonly latitude: number
  readonly longitude: number
}

export interface GeoThing<Data> extends GeoPosition {
  readonly id: Data
}

export interface NearThing<Data> extends GeoThing<Data> {
  readonly meters: number
}

/** Edges are inside. A box runs from its west eastwards to its east: from 170 to -170 it is 20° wide. */
export type GeoArea =
  | {
      readonly box: {
        readonly south: number
        readonly west: number
        readonly north: number
        readonly east: number
      }
    }
  | { readonly circle: GeoPosition & { readonly meters: number } }
  | { readonly polygon: readonly GeoPosition[] }

export interface GeoSaveOptions {
  /** Time to live, seconds from now, or such as `5m`. Without it the thing stays, also one that had a time to live. */
  readonly ex?: Duration | undefined
}

export interface GeoNearestOptions {
  /** 10 by default. */
  readonly count?: number | undefined
  /** Metres. */
  readonly within?: number | undefined
}

export interface GeoImportOptions {
  /** The column or property with the IDs. By default it is recognized by its name. */
  readonly id?: string | undefined
  /** The column or property with the latitudes. By default it is recognized by its name. */
  readonly lat?: string | undefined
  /** The column or property with the longitudes. By default it is recognized by its name. */
  readonly lon?: string | undefined
  /** Skips invalid rows and saves the rest. */
  readonly skipBad?: boolean | undefined
}

export interface GeoImportResult {
  /** The number of objects saved. */
  readonly things: number
  /** One message for each row that `skipBad` skipped. */
  readonly mistakes: readonly string[]
  /** The number of rows that a later row with the same ID replaced. Absent if there are none. */
  readonly replaced?: number
  /** Assumptions that were needed to read the file. Absent if there are none. */
  readonly warnings?: readonly string[]
}

export type GeoFenceEvent = 'enter' | 'exit' | 'inside'

export interface GeoFenceOptions {
  readonly area: GeoArea
  /**
   * The stream that gets the events: records with the thing's id as their key and JSON as their value, { fence, event, id,
   * lat, lon, at }. It is made where there is none; several fences may have one.
   */
  readonly stream: string
  /** All three by default. */
  readonly detect?: readonly GeoFenceEvent[] | undefined
  /** Whatever is in the area already enters now. Without it, it is inside when it moves next. */
  readonly initial?: boolean | undefined
}

export interface GeoFence {
  readonly name: string
  readonly area: GeoArea
  readonly stream: string
  readonly detect: readonly GeoFenceEvent[]
}

/** Concurrent saves of many things. */
const savesAtOnce = 256
const mistakesNamedMax = 20
const world: GeoArea = { box: { south: -90, west: -180, north: 90, east: 180 } }

const meters = {
  accepted: 'a number of metres',
  read: (value: unknown) => (typeof value === 'number' && value >= 0 ? value : undefined),
}

type Run<Data> = (command: string, ...args: readonly Input[]) => Promise<Value<Data>>
type Watch<Data> = (
  namespace: Input,
  area: readonly Input[],
  from: GeoWatchOptions['from'],
  signal: AbortSignal | undefined,
) => Watcher<Data>

export class Geo<Data> {
  private readonly run: Run<Data>
  private readonly watchThings: Watch<Data>

  constructor(run: Run<Data>, watch: Watch<Data>) {
    this.run = run
    this.watchThings = watch
  }

  /** The thing is there from now on, wherever it was. */
  async save(
    namespace: Input,
    id: Input,
    { latitude, longitude }: GeoPosition,
    options?: GeoSaveOptions,
  ): Promise<void> {
    const words = wordsOf([options], { ex: amount(1_000) }, 'GEO.SAVE')
    await this.run('GEO.SAVE', namespace, id, degrees(latitude), degrees(longitude), ...words)
  }

  /** Side by side, in no order. */
  async saveAll(namespace: Input, things: Iterable<GeoThing<Input>>): Promise<void> {
    // A generator, so that the first failure ends the others' loops too.
    const left = (function* () {
      yield* things
    })()
    const work = async () => {
      for (const thing of left) await this.save(namespace, thing.id, thing)
    }
    await Promise.all(Array.from({ length: savesAtOnce }, work))
  }

  /**
   * Saves the objects in a file's content: CSV, GeoJSON, a JSON array or JSON lines. If any row is invalid, nothing is saved and
   * a TypeError names the rows, unless `skipBad` is set.
   */
  async import(
    namespace: Input,
    content: string | Uint8Array,
    options?: GeoImportOptions,
  ): Promise<GeoImportResult> {
    const forms = { id: text, lat: text, lon: text, skipBad: flag }
    const { skipBad = false, ...columns } = optionsOf(options, forms, 'geo.import')
    // Loaded on demand, so that other programs do not pay for the parsers at startup.
    const { readGeoFile } = await import('./file.ts')
    const file = textOf(typeof content === 'string' ? Buffer.from(content) : content)
    const { objects, replaced, errors, warnings } = readGeoFile(file, columns)
    if (errors.length > 0 && !skipBad)
      throw new TypeError(`geo.import: nothing was saved: ${errors.slice(0, mistakesNamedMax).join('; ')}`)
    await this.saveAll(namespace, objects.values())
    return {
      things: objects.size,
      mistakes: errors,
      ...(replaced > 0 && { replaced }),
      ...(warnings.length > 0 && { warnings }),
    }
  }

  /** All things of a namespace as pieces of a file, CSV by default: `await writeFile(path, client.geo.export('fleet'))`. */
  export(
    namespace: Input,
    options?: { readonly format?: GeoFormat | undefined },
  ): AsyncGenerator<string, void, void> {
    const { format = 'csv' } = optionsOf(options, { format: oneOf(...geoFormats) }, 'geo.export')
    return exportThings(this.within(namespace, world), format)
  }

  /** null: there is no such thing. */
  async get(namespace: Input, id: Input): Promise<GeoPosition | null> {
    const found = await this.run('GEO.GET', namespace, id)
    if (found === null) return null
    const [latitude, longitude] = numbersIn(found)
    return { latitude: latitude!, longitude: longitude! }
  }

  /** How many of them there were. */
  async delete(namespace: Input, ...ids: readonly Input[]): Promise<number> {
    return Number(await this.run('GEO.DELETE', namespace, ...ids))
  }

  async count(namespace: Input): Promise<number> {
    return Number(await this.run('GEO.COUNT', namespace))
  }

  /** Forgets all things of a namespace; how many there were. */
  async drop(namespace: Input): Promise<number> {
    return Number(await this.run('GEO.DROP', namespace))
  }

  /** Things in an area, in no order. One that stays there comes exactly once, also while it moves. */
  async *within(namespace: Input, area: GeoArea): AsyncGenerator<GeoThing<Data>, void, void> {
    const words = areaWords(area)
    for (let cursor = '0'; ; ) {
      const page = (await this.run('GEO.WITHIN', namespace, ...words, 'CURSOR', cursor)) as Page<Data>
      for (const item of page.items) yield thingOf(item as [Data, Data])
      cursor = page.cursor
      if (cursor === '0') return
    }
  }

  /** Nearest first. */
  async nearest(
    namespace: Input,
    { latitude, longitude }: GeoPosition,
    options?: GeoNearestOptions,
  ): Promise<NearThing<Data>[]> {
    const { count, within } = optionsOf(
      options,
      { count: integer(1, 1_000_000), within: meters },
      'GEO.NEAREST',
    )
    const words = [
      ...(count === undefined ? [] : ['COUNT', count]),
      ...(within === undefined || within === Number.POSITIVE_INFINITY ? [] : ['WITHIN', within]),
    ]
    const items = await this.run('GEO.NEAREST', namespace, degrees(latitude), degrees(longitude), ...words)
    return (items as unknown as [Data, Data][]).map(item => ({
      ...thingOf(item),
      meters: numbersIn(item[1])[2]!,
    }))
  }

  /**
   * What things do in an area, as they do it, in order for each of them: `for await (const { event, id } of client.geo.watch('fleet'))`.
   * It goes on through failures of nodes. Nodes keep the last events alone: for all of them make a fence.
   */
  watch(namespace: Input, options: GeoWatchOptions = {}): GeoWatcher<Data> {
    const { area, from, signal } = options
    return new GeoWatcher(
      this.watchThings(namespace, area === undefined ? [] : areaWords(area), from, signal),
    )
  }

  /** Resolves when every write is judged by it. The same fence again is no mistake; another one of that name is refused. */
  async createFence(namespace: Input, name: string, options: GeoFenceOptions): Promise<void> {
    const { area, stream, detect, initial } = options
    const words = [
      ...areaWords(area),
      ...(detect === undefined ? [] : ['DETECT', detect.join(',')]),
      ...(initial === true ? ['INITIAL'] : []),
    ]
    await this.run('GEO.FENCE.CREATE', namespace, name, stream, ...words)
  }

  async fences(namespace: Input): Promise<GeoFence[]> {
    const items = (await this.run('GEO.FENCE.LIST', namespace)) as unknown as [Data, Data][]
    return items.map(([name, json]) => ({ name: String(name), ...JSON.parse(String(json)) }) as GeoFence)
  }

  /** Whether there was one. Its events stay in the stream. */
  async deleteFence(namespace: Input, name: string): Promise<boolean> {
    return Number(await this.run('GEO.FENCE.DELETE', namespace, name)) > 0
  }
}

function areaWords(area: GeoArea): Input[] {
  if ('box' in area) {
    const { south, west, north, east } = area.box
    return ['BOX', ...[south, west, north, east].map(degrees)]
  }
  if ('circle' in area) {
    const { latitude, longitude, meters } = area.circle
    return ['CIRCLE', degrees(latitude), degrees(longitude), meters]
  }
  const corners = area.polygon.flatMap(({ latitude, longitude }) => [latitude, longitude])
  return ['POLYGON', ...corners.map(degrees)]
}

/** String() would lose the sign of -0. */
const degrees = (value: number) => (Object.is(value, -0) ? '-0' : String(value))

const numbersIn = (text: unknown) => String(text).split(' ').map(Number)

function thingOf<Data>([id, position]: readonly [Data, Data]): GeoThing<Data> {
  const [latitude, longitude] = numbersIn(position)
  return { id, latitude: latitude!, longitude: longitude! }
}
