import type { Api } from '../api.ts'
import { deleteGroups, listGroups } from './admin.ts'
import { consumerGroupHeartbeat } from './consumer-group-heartbeat.ts'
import { consumerGroupDescribe, describeGroups } from './describe.ts'
import { joinGroup } from './join-group.ts'
import { findCoordinator, heartbeat, leaveGroup, syncGroup } from './membership.ts'
import { offsetDelete } from './offset-delete.ts'
import { offsetFetch } from './offset-fetch.ts'
import { offsetCommit } from './offsets.ts'

/** The APIs that coordinate consumer groups and store their offsets. */
export const groupApis: readonly Api[] = [
  findCoordinator,
  joinGroup,
  syncGroup,
  heartbeat,
  leaveGroup,
  offsetCommit,
  offsetFetch,
  offsetDelete,
  describeGroups,
  listGroups,
  deleteGroups,
  consumerGroupHeartbeat,
  consumerGroupDescribe,
]
