import type { Api } from '../api.ts'
import { deleteRecords } from './delete-records.ts'
import { fetch } from './fetch.ts'
import { initProducerId } from './init-producer-id.ts'
import { listOffsets } from './list-offsets.ts'
import { offsetForLeaderEpoch } from './offset-for-leader-epoch.ts'
import { produce } from './produce.ts'

/** The APIs that produce, fetch and delete records. */
export const recordApis: readonly Api[] = [
  produce,
  fetch,
  listOffsets,
  offsetForLeaderEpoch,
  initProducerId,
  deleteRecords,
]
