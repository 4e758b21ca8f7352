/**
 * What a decoder notices about input that it can read. Decoders must keep reading whatever an earlier release has stored, so they
 * report these things instead of rejecting them, and only a producer's new batch is judged by them (codecs.ts).
 */
export interface Findings {
  /** How the input breaks its format, so that the reference library rejects it. */
  violation: string | null
  /** False if some Kafka client would reject the input or read something else from it. */
  isPortable: boolean
}
