/** Adds one listener per signal, however many calls use it, because Node.js warns about many listeners. */
export class Aborts {
  private readonly waiting = new WeakMap<AbortSignal, Set<() => void>>()

  /** Returns a function that stops listening. */
  listen(signal: AbortSignal, onAbort: () => void): () => void {
    let all = this.waiting.get(signal)
    if (all === undefined) {
      const listening = new Set<() => void>()
      all = listening
      this.waiting.set(signal, all)
      signal.addEventListener(
        'abort',
        () => {
          for (const each of [...listening]) each()
        },
        { once: true },
      )
    }
    all.add(onAbort)
    return () => void all.delete(onAbort)
  }
}
