import type { Api } from '../api.ts'

/** The APIs that produce, fetch and delete records. */
export const recordApis: readonly Api[] = []
