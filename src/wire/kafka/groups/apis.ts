import type { Api } from '../api.ts'

/** The APIs that coordinate consumer groups and store their offsets. */
export const groupApis: readonly Api[] = []
