/** The geo API, `client.geo`. Positions are stored exactly, and distances are in meters. */
import type { Page, Value } from '../commands/reply.ts'
import type { Duration, Input } from '../commands/table.ts'
import { amount, flag, integer, oneOf, optionsOf, text, wordsOf } from '../core/options.ts'
import type { Watcher } from '../watch/watch.ts'
import { exportObjects, type GeoFormat, geoFormats } from './export.ts'
import type { GeoArea, GeoFenceEvent, GeoObject, GeoPosition } from './types.ts'
import { GeoWatcher, type GeoWatchOptions } from './watch.ts'

export interface NearbyObject<Data> extends GeoObject<Data> {
  readonly meters: number
}

export interface GeoSaveOptions {
  /** The time to live, in seconds or as a duration such as `5m`. Without it, the object no longer expires. */
  readonly ex?: Duration | undefined
}

export interface GeoNearestOptions {
  /** The maximum number of results. Defaults to 10. */
  readonly count?: number | undefined
  /** The maximum distance in meters. */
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
  readonly objects: number
  /** One message for each row that `skipBad` skipped. */
  readonly errors: readonly string[]
  /** The number of rows that a later row with the same ID replaced. Absent if there are none. */
  readonly replaced?: number
  /** Assumptions that were needed to read the file. Absent if there are none. */
  readonly warnings?: readonly string[]
}

export interface GeoFenceOptions {
  readonly area: GeoArea
  /**
   * The stream that receives the events. Each record has the object's ID as its key and the JSON { fence, event, id, lat,
   * lon, at } as its value. The stream is created if necessary, and several fences can share one.
   */
  readonly stream: string
  /** The events to report. Defaults to all three. */
  readonly detect?: readonly GeoFenceEvent[] | undefined
  /** Reports `enter` now for objects already in the area. Otherwise their next move within it reports `inside`. */
  readonly initial?: boolean | undefined
}

export interface GeoFence {
  readonly name: string
  readonly area: GeoArea
  readonly stream: string
  readonly detect: readonly GeoFenceEvent[]
}

/** The number of concurrent writes in `saveAll`. */
const savesAtOnce = 256
const errorsNamedMax = 20
const world: GeoArea = { box: { south: -90, west: -180, north: 90, east: 180 } }

const meters = {
  accepted: 'a number of meters',
  read: (value: unknown) => (typeof value === 'number' && value >= 0 ? value : undefined),
}

type Run<Data> = (command: string, ...args: readonly Input[]) => Promise<Value<Data>>
type Watch<Data> = (
  namespace: Input,
  area: readonly Input[],
  from: GeoWatchOptions['from'],
  signal: AbortSignal | undefined,
) => Watcher<Data>
/** Runs several calls as one operation, which `close` does not interrupt. */
type Operation<Data> = <Result>(work: (geo: Geo<Data>) => Promise<Result>) => Promise<Result>

export class Geo<Data> {
  private readonly run: Run<Data>
  private readonly watchObjects: Watch<Data>
  private readonly operation: Operation<Data>
  private readonly buffers: () => Geo<Buffer>

  constructor(run: Run<Data>, operation: Operation<Data>, watch: Watch<Data>, buffers: () => Geo<Buffer>) {
    this.buffers = buffers
    this.operation = operation
    this.run = run
    this.watchObjects = watch
  }

  /** Creates or moves an object. */
  async save(
    namespace: Input,
    id: Input,
    { latitude, longitude }: GeoPosition,
    options?: GeoSaveOptions,
  ): Promise<void> {
    const words = wordsOf([options], { ex: amount(1_000) }, 'GEO.SAVE')
    await this.run('GEO.SAVE', namespace, id, degrees(latitude), degrees(longitude), ...words)
  }

  /** Saves objects concurrently, in no particular order. */
  async saveAll(namespace: Input, objects: Iterable<GeoObject<Input>>): Promise<void> {
    // The workers share one generator, so the first failure also ends the other loops.
    const left = (function* () {
      yield* objects
    })()
    const work = async (geo: Geo<Data>) => {
      for (const object of left) await geo.save(namespace, object.id, object)
    }
    await this.operation(geo => Promise.all(Array.from({ length: savesAtOnce }, () => work(geo))))
  }

  /**
   * Saves the objects in a file's content: CSV, GeoJSON, a JSON array or JSON lines. If any row is invalid, nothing is saved and
   * a TypeError names the rows, unless `skipBad` is set.
   */
  import(
    namespace: Input,
    content: string | Uint8Array,
    options?: GeoImportOptions,
  ): Promise<GeoImportResult> {
    return this.operation(geo => geo.saveFile(namespace, content, options))
  }

  private async saveFile(
    namespace: Input,
    content: string | Uint8Array,
    options?: GeoImportOptions,
  ): Promise<GeoImportResult> {
    const forms = { id: text, lat: text, lon: text, skipBad: flag }
    const { skipBad = false, ...columns } = optionsOf(options, forms, 'geo.import')
    // Loaded on demand, so that other programs do not pay for the parsers at startup.
    const { geoFileText, readGeoFile } = await import('./file.ts')
    const file = geoFileText(Buffer.from(content))
    const { objects, replaced, errors, warnings } = readGeoFile(file, columns)
    if (errors.length > 0 && !skipBad)
      throw new TypeError(`geo.import: nothing was saved: ${errors.slice(0, errorsNamedMax).join('; ')}`)
    await this.saveAll(namespace, objects.values())
    return {
      objects: objects.size,
      errors,
      ...(replaced > 0 && { replaced }),
      ...(warnings.length > 0 && { warnings }),
    }
  }

  /** Yields a file with all objects of a namespace, CSV by default: `await writeFile(path, client.geo.export('fleet'))`. */
  export(
    namespace: Input,
    options?: { readonly format?: GeoFormat | undefined },
  ): AsyncGenerator<string, void, void> {
    const { format = 'csv' } = optionsOf(options, { format: oneOf(...geoFormats) }, 'geo.export')
    return exportObjects(this.buffers().within(namespace, world), format)
  }

  /** Returns null if the object does not exist. */
  async get(namespace: Input, id: Input): Promise<GeoPosition | null> {
    const found = await this.run('GEO.GET', namespace, id)
    if (found === null) return null
    const [latitude, longitude] = numbersIn(found)
    return { latitude: latitude!, longitude: longitude! }
  }

  /** Returns the number of objects deleted. */
  async delete(namespace: Input, ...ids: readonly Input[]): Promise<number> {
    return Number(await this.run('GEO.DELETE', namespace, ...ids))
  }

  async count(namespace: Input): Promise<number> {
    return Number(await this.run('GEO.COUNT', namespace))
  }

  /** Deletes all objects of a namespace and returns their number. */
  async drop(namespace: Input): Promise<number> {
    return Number(await this.run('GEO.DROP', namespace))
  }

  /** Yields the objects in an area, unordered. An object that stays in the area appears exactly once, even if it moves. */
  async *within(namespace: Input, area: GeoArea): AsyncGenerator<GeoObject<Data>, void, void> {
    const words = areaWords(area)
    for (let cursor = '0'; ; ) {
      const page = (await this.run('GEO.WITHIN', namespace, ...words, 'CURSOR', cursor)) as Page<Data>
      for (const item of page.items) yield objectOf(item as [Data, Data])
      cursor = page.cursor
      if (cursor === '0') return
    }
  }

  /** Returns the objects nearest to a position, closest first. */
  async nearest(
    namespace: Input,
    { latitude, longitude }: GeoPosition,
    options?: GeoNearestOptions,
  ): Promise<NearbyObject<Data>[]> {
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
      ...objectOf(item),
      meters: numbersIn(item[1])[2]!,
    }))
  }

  /**
   * Yields events in an area as they happen, in order for each object: `for await (const { event, id } of
   * client.geo.watch('fleet'))`. The watch survives node failures. Nodes retain only recent events; use a fence to keep
   * all of them.
   */
  watch(namespace: Input, options: GeoWatchOptions = {}): GeoWatcher<Data> {
    const { area, from, signal } = options
    return new GeoWatcher(
      this.watchObjects(namespace, area === undefined ? [] : areaWords(area), from, signal),
    )
  }

  /**
   * Resolves once the fence applies to every write. Creating an identical fence again succeeds, but a different one with
   * the same name is rejected.
   */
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

  /** Returns whether the fence existed. Its events remain in the stream. */
  async deleteFence(namespace: Input, name: string): Promise<boolean> {
    return Number(await this.run('GEO.FENCE.DELETE', namespace, name)) > 0
  }
}

export function areaWords(area: GeoArea): Input[] {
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

function objectOf<Data>([id, position]: readonly [Data, Data]): GeoObject<Data> {
  const [latitude, longitude] = numbersIn(position)
  return { id, latitude: latitude!, longitude: longitude! }
}
