import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { errorCodes, expectedFailure } from '../../../src/wire/kafka/errors.ts'
import { listGroups } from '../../../src/wire/kafka/groups/admin.ts'
import { joinGroup } from '../../../src/wire/kafka/groups/join-group.ts'
import { offsetFetch } from '../../../src/wire/kafka/groups/offset-fetch.ts'
import { initProducerId } from '../../../src/wire/kafka/records/init-producer-id.ts'

describe('a temporary failure', () => {
  const errors = [
    new RoundhouseError('NO_LEADER', { shard: 0 }),
    new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the leader has changed' }),
    new RoundhouseError('OVERLOADED', { what: 'calls', max: 1 }),
  ]
  for (const [{ schema, resource }, name] of [
    [initProducerId, 'COORDINATOR_LOAD_IN_PROGRESS'],
    [listGroups, 'COORDINATOR_LOAD_IN_PROGRESS'],
    [offsetFetch, 'NOT_COORDINATOR'],
    [joinGroup, 'NOT_COORDINATOR'],
  ] as const)
    it(`of ${schema.name} is ${name}, which the Java client retries`, () => {
      for (const error of errors) assert.equal(expectedFailure(error, resource)?.errorCode, errorCodes[name])
    })
})
