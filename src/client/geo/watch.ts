/** Watches the geo objects of a namespace as they move, relative to an area. */
import type { WatchCursor } from '../../base/api/watch-cursor.ts'
import type { WatchEvent, Watcher } from '../watch/watch.ts'
import type { GeoArea, GeoFenceEvent, GeoObject } from './types.ts'

export interface GeoWatchOptions {
  /** Defaults to the whole earth. */
  readonly area?: GeoArea | undefined
  /** The cursor of an earlier watch, as an object or a string. By default, the watch starts now. */
  readonly from?: WatchCursor | string | undefined
  readonly signal?: AbortSignal | undefined
}

export interface GeoEvent<Data> extends GeoObject<Data> {
  /** `exit` means that the object left the area, was deleted or expired. */
  readonly event: GeoFenceEvent
  /** The shard's time, in ms since 1970. */
  readonly timestampMs: number
  readonly shard: number
  readonly revision: number
}

export class GeoWatcher<Data> implements AsyncIterable<GeoEvent<Data>> {
  private readonly watcher: Watcher<Data>

  /** Created by `client.geo.watch`. */
  constructor(watcher: Watcher<Data>) {
    this.watcher = watcher
  }

  /** Resolves once the watch is active. Every change acknowledged after that is delivered. */
  ready(): Promise<void> {
    return this.watcher.ready()
  }

  /** The position after the events delivered so far, from which another watch can resume. */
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
