/** Notifies the work for a request that its client has disconnected. */
import { setMaxListeners } from 'node:events'

/** Shared, because capturing a stack trace per abort costs more than a whole request. */
const gone = new Error('the client disconnected')

export class Abandonment {
  private controller: AbortController | null = null
  private isGone = false

  /** Created on first use. */
  get signal(): AbortSignal {
    if (this.controller === null) {
      this.controller = new AbortController()
      // Every part of a multi-shard call adds a listener.
      setMaxListeners(0, this.controller.signal)
      if (this.isGone) this.controller.abort(gone)
    }
    return this.controller.signal
  }

  abort(): void {
    this.isGone = true
    this.controller?.abort(gone)
  }
}
