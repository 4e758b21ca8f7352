import assert from 'node:assert/strict'
import { it } from 'node:test'
import { type ErrorCode, RemoteError } from '../../../../src/base/errors.ts'
import { CommandResponse } from '../../../../src/base/gen/clusterpb/cluster.ts'
import { inBandFailure, isOfSession } from '../../../../src/client/core/failure.ts'
import { CallChain } from '../../../../src/cluster/node/routing/call-chain.ts'
import { errorsTable } from '../../../docs/error-codes.ts'

it('a chain breaks at every error after which the client sends the call again', () => {
  const codes = [...errorsTable().matchAll(/^- `(\w+)`/gm)].map(([, code]) => code as ErrorCode)
  assert.ok(codes.includes('NOT_LEADER'))
  for (const code of codes) {
    const failure = inBandFailure(CommandResponse.fromPartial({ code }))
    const chain = new CallChain()
    chain.noteFailure(new RemoteError(code, '', null))
    if (failure.retry !== 'never' || isOfSession(failure)) assert.ok(chain.isBroken, code)
    else if (failure.isFromStateMachine) assert.ok(!chain.isBroken, code)
  }
})
