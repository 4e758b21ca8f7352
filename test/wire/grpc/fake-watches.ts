/** Fake watches behind the port that the protocols use. The test supplies their results. */
import type {
  OpenWatch,
  WatchOptions,
  WatchResult,
  WatchService,
} from '../../../src/cluster/node/watch/ports.ts'

export class FakeWatches implements WatchService {
  readonly opened: WatchOptions[] = []
  readonly open_ = new Set<FakeWatch>()
  /** Called before a watch waits. Returns null if there is no result yet. */
  onNext: () => WatchResult | Error | null = () => null
  /** The position of a watch. */
  position = 7

  async open(options: WatchOptions): Promise<OpenWatch> {
    this.opened.push(options)
    const watch = new FakeWatch(this)
    this.open_.add(watch)
    return watch
  }
}

class FakeWatch implements OpenWatch {
  private readonly watches: FakeWatches
  private end: () => void = () => {}

  constructor(watches: FakeWatches) {
    this.watches = watches
  }

  get cursor(): ReadonlyMap<number, number> {
    return new Map([[0, this.watches.position]])
  }

  async next(_bytesMax: number, waitMs: number): Promise<WatchResult> {
    const update = this.watches.onNext()
    if (update instanceof Error) throw update
    if (update !== null) return update
    await new Promise<void>(resolve => {
      const timer = setTimeout(resolve, waitMs)
      this.end = () => {
        clearTimeout(timer)
        resolve()
      }
    })
    return { kind: 'idle' }
  }

  close(): void {
    this.watches.open_.delete(this)
    this.end()
  }
}
