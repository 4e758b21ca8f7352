import type { Api } from '../api.ts'

/** The APIs that describe, create and delete topics. */
export const topicApis: readonly Api[] = []
