/** Located things as they move: a watch (watch.ts) of a namespace, seen from an area. */
import type { WatchCursor } from '../../api/watch-cursor.ts'
import type { WatchEvent, Watcher } from '../watch/watch.ts'
import type { GeoArea, GeoFenceEvent, GeoThing } from './geo.ts'

export interface GeoWatchOptions {
  /** The whole earth by default. */
  readonly area?: GeoArea | undefined
  /** The cursor of an earlier watch, as an object or a text; by default what comes from now on. */
  readonly from?: WatchCursor | string | undefined
  readonly signal?: AbortSignal | undefined
}

export interface GeoEvent<Data> extends GeoThing<Data> {
  /** exit: it left, was deleted, or its time was over. */
  readonly event: GeoFenceEvent
  /** By the shard's clock, ms since 1970. */
  readonly timestampMs: number
  readonly shard: number
  readonly revision: number
}

export class GeoWatcher<Data> implements AsyncIterable<GeoEvent<Data>> {
  private readonly watcher: Watcher<Data>

  /** `client.geo.watch` makes one. */
  constructor(watcher: Watcher<Data>) {
    this.watcher = watcher
  }

  /** Resolves when a node watches: what is acknowledged from then on will come. */
  ready(): Promise<void> {
    return this.watcher.ready()
  }

  /** Where to go on after the events that were given out. */
  get cursor(): WatchCursor {
    return this.watcher.cursor
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<GeoEvent<Data>, void, void> {
    for await (const event of this.watcher) yield eventOf(event)
  }

  close(): void {
    this.watcher.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }
}

function eventOf<Data>(change: WatchEvent<Data>): GeoEvent<Data> {
  const { key: id, type, value, timestampMs, shard, revision } = change
  const [latitude, longitude] = String(value).split(' ').map(Number)
  const event = type as GeoFenceEvent
  return { event, id, latitude: latitude!, longitude: longitude!, timestampMs, shard, revision }
}
