import assert from 'node:assert/strict'
import { it } from 'node:test'
import { createSecureContext } from 'node:tls'
import { tlsProblem } from '../../../../src/base/net/tls/problem.ts'
import { freePort } from '../../../support/cluster-node.ts'

it('probes a node that is down without parsing the root certificates', async t => {
  const native = Object.getPrototypeOf(createSecureContext({ ca: [] }).context)
  const parse = t.mock.method(native, 'addRootCerts', () => {})
  assert.equal(await tlsProblem('127.0.0.1', await freePort(), null), null)
  assert.equal(parse.mock.callCount(), 0)
  createSecureContext()
  assert.equal(parse.mock.callCount(), 1)
})
