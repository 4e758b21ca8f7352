import { archiveCalls } from './archive.ts'
import { backupCalls } from './backup.ts'
import type { AdminCall, AdminCalls } from './call.ts'
import { clusterCalls } from './cluster.ts'
import { databaseCalls } from './databases.ts'
import { eventLogCalls } from './event-log.ts'
import { placementCalls } from './placement.ts'
import { rewindCalls } from './rewinds.ts'
import { slowLogCalls } from './slow-log.ts'
import { streamCalls } from './streams.ts'
import { topCalls } from './top.ts'
import { userCalls } from './users.ts'

/** An RPC without a definition is a type error here. */
const calls: AdminCalls = {
  ...clusterCalls,
  ...placementCalls,
  ...databaseCalls,
  ...streamCalls,
  ...slowLogCalls,
  ...topCalls,
  ...eventLogCalls,
  ...backupCalls,
  ...rewindCalls,
  ...archiveCalls,
  ...userCalls,
}

/** For the adapters, which treat all messages alike. */
export const adminCalls = Object.entries(calls) as unknown as [keyof AdminCalls, AdminCall<object, object>][]
