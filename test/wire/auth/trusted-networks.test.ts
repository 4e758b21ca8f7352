import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { it } from 'node:test'
import { trustIn } from '../../../src/wire/auth/trusted-networks.ts'

const subnets = () => ['127.0.0.1/8', '10.0.0.7/24', '172.18.0.2/16', 'fd00::7/64', 'fe80::7/64']
const loopback = ['127.0.0.1', '127.8.9.10', '::1', '::ffff:127.0.0.1']
const own = ['10.0.0.7', '::ffff:172.18.0.2', 'fd00::7']
const neighbors = ['10.0.0.8', '::ffff:10.0.0.8', '172.18.0.1', 'fd00::8']
const others = [...own, ...neighbors, '10.0.1.8', 'fd01::8', 'fe80::7%eth1', '::7f00:1']

const trusts = (networks: readonly string[], isProxied: boolean) => (remoteAddress: string) =>
  trustIn(networks, subnets)({ remoteAddress, localAddress: '10.0.0.7' }, isProxied)

function admitted(...networks: string[]): string[] {
  assert.deepEqual(loopback.filter(trusts(networks, false)), loopback)
  assert.deepEqual(others.filter(trusts(networks, true)), others.filter(trusts(networks, false)))
  return others.filter(trusts(networks, false))
}

it('only loopback is trusted by default, and not the addresses from which port forwarders connect', () => {
  assert.deepEqual(admitted(), [])
  assert.equal(trustIn(['0.0.0.0/0', '::/0'], subnets)({}, false), false)
})

it('a proxy on loopback is trusted only if it is listed', () => {
  assert.deepEqual(loopback.filter(trusts([], true)), [])
  assert.deepEqual(loopback.filter(trusts(['127.0.0.1'], true)), ['127.0.0.1', '::ffff:127.0.0.1'])
})

it('a range admits its addresses, also in the IPv4-mapped form', () => {
  assert.deepEqual(admitted('10.0.0.0/24'), ['10.0.0.7', '10.0.0.8', '::ffff:10.0.0.8'])
  assert.deepEqual(admitted('10.0.1.8', 'fd01::/16'), ['10.0.1.8', 'fd01::8'])
})

it('local-subnets admits the networks of the interfaces, and nothing behind a router', () => {
  assert.deepEqual(admitted('local-subnets'), [...own, ...neighbors])
})

it('the Compose file admits the gateways of Docker Desktop and of a Podman machine, and not their networks', () => {
  const networks = /TRUSTED_NETWORKS: (.*)/.exec(readFileSync('docker-compose.yml', 'utf8'))![1]!.split(',')
  const callers = ['192.168.65.1', '192.168.127.1', '192.168.65.9', '192.168.127.9']
  assert.deepEqual(callers.filter(trusts(networks, false)), callers.slice(0, 2))
})
