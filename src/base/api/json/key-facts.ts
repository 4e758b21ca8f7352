/** `POST /page/keys` takes a list of keys, and returns these facts for each, or null if they cannot be read. */
export interface KeyFacts {
  /** As TYPE returns it. */
  readonly type: string
  /** Negative if the key does not expire. */
  readonly ttlMs: number
}

export const keyFactsMax = 200
