import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parseAddresses } from '../../../src/client/core/addresses.ts'
import { readSettings } from '../../../src/server/config/settings.ts'

const read = (env: Record<string, string>, flags = {}) => readSettings({ 'node-id': 'n1', ...flags }, env)

describe('a host that is only a number', () => {
  it('is rejected, with the origin of the value', () => {
    for (const value of ['2', '2:8080', '10.7', '0x7f', '010.0.0.1', '1.2.3.256', 'node1:8081,8082']) {
      for (const name of ['SEED', 'HOST', 'BIND_ADDR', 'ADVERTISE_ADDR', 'CLUSTER_DNS'])
        assert.throws(() => read({ [name]: value }), new RegExp(`${name}: "${value}" is not`))
      assert.throws(() => read({}, { seed: value }), new RegExp(`--seed: "${value}" is not`))
    }
    for (const value of ['2:8080', '10.7', '0x7f']) assert.throws(() => parseAddresses(value), TypeError)
  })

  it('differs from a name with digits, an IP address, and 0 for all interfaces', () => {
    const seeds = ['2a:1', '2.example:1', '10.0.0.2:1', '[::2]:1']
    assert.deepEqual(read({ SEED: seeds.join() }).seed, seeds)
    assert.equal(read({ HOST: '0' }).host, '0')
  })
})
