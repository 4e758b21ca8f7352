/** A copy of the strings with a prefix, which a watch keeps current. */
import { isDeepStrictEqual } from 'node:util'
import { rejectionOf } from '../core/call.ts'
import type { Input } from '../core/input.ts'
import type { InitialEvent, Watcher } from './watch.ts'

export interface WatchMapOptions<Data> {
  /** An empty prefix matches every key. */
  readonly prefix: Input
  /** Called after a key of the map has changed, with undefined if it is gone. It is not called for the first load. */
  readonly onChange?: ((key: string, value: Data | undefined) => void) | undefined
  readonly signal?: AbortSignal | undefined
}

/**
 * A copy of the strings with a prefix, which a watch keeps current. If the watch fails, every read of the map throws the watch's error, so
 * that a program cannot keep using an outdated copy without noticing.
 */
export class WatchMap<Data> implements Iterable<[key: string, value: Data]> {
  /** Resolves when the map or its client is closed, and rejects if the watch fails. */
  readonly closed: Promise<void>
  private readonly watcher: Watcher<Data, InitialEvent<Data>>
  private readonly onChange: WatchMapOptions<Data>['onChange']
  private map: Map<string, Data> | null = null
  private failure: { readonly error: unknown } | null = null

  private constructor(
    watcher: WatchMap<Data>['watcher'],
    onChange: WatchMap<Data>['onChange'],
    onLoaded: () => void,
  ) {
    this.watcher = watcher
    this.onChange = onChange
    this.closed = this.follow(onLoaded)
    this.closed.catch(error => {
      this.failure = { error }
    })
  }

  /** Use `Client.watchMap`. */
  static open<Data>(
    watcher: Watcher<Data, InitialEvent<Data>>,
    onChange: WatchMapOptions<Data>['onChange'],
  ): Promise<WatchMap<Data>> {
    return new Promise((resolve, reject) => {
      const map: WatchMap<Data> = new WatchMap(watcher, onChange, () => resolve(map))
      map.closed.then(() => reject(rejectionOf('WATCH', 'CLOSED', 'the client is closed')), reject)
    })
  }

  private async follow(onLoaded: () => void): Promise<void> {
    /** During a load, readers keep the previous copy. */
    let loading: Map<string, Data> | null = null
    for await (const event of this.watcher) {
      if (event.kind === 'loading') loading = new Map()
      else if (event.kind === 'loaded') {
        this.replace(loading!)
        loading = null
        onLoaded()
      } else if (event.isValueOmitted !== true) {
        // An event without its value is skipped. A node omits only a value that has already been replaced, so another event follows.
        const [key, map] = [String(event.key), loading ?? this.map!]
        const hasChanged = event.value === null ? map.delete(key) : map.set(key, event.value)
        if (hasChanged && loading === null) this.onChange?.(key, event.value ?? undefined)
      }
    }
  }

  private replace(loaded: Map<string, Data>): void {
    const { map: old, onChange } = this
    this.map = loaded
    if (old === null || onChange === undefined) return
    for (const key of old.keys()) if (!loaded.has(key)) onChange(key, undefined)
    for (const [key, value] of loaded) if (!isDeepStrictEqual(old.get(key), value)) onChange(key, value)
  }

  private get current(): ReadonlyMap<string, Data> {
    if (this.failure !== null) throw this.failure.error
    return this.map!
  }

  get size(): number {
    return this.current.size
  }

  get(key: string): Data | undefined {
    return this.current.get(key)
  }

  has(key: string): boolean {
    return this.current.has(key)
  }

  keys(): IterableIterator<string> {
    return this.current.keys()
  }

  values(): IterableIterator<Data> {
    return this.current.values()
  }

  [Symbol.iterator](): IterableIterator<[key: string, value: Data]> {
    return this.current.entries()
  }

  /** Stops the watch. The map keeps its last contents. */
  close(): void {
    this.watcher.close()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }
}
