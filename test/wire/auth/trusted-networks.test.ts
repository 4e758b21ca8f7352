import assert from 'node:assert/strict'
import { it } from 'node:test'
import { trustIn } from '../../../src/wire/auth/trusted-networks.ts'

const subnets = () => ['127.0.0.1/8', '10.0.0.7/24', '172.18.0.2/16', 'fd00::7/64', 'fe80::7/64']
const own = ['127.0.0.1', '127.8.9.10', '::1', '::ffff:127.0.0.1', '10.0.0.7', '::ffff:172.18.0.2', 'fd00::7']
const others = [
  '10.0.0.8',
  '::ffff:10.0.0.8',
  '10.0.1.8',
  '172.18.0.1',
  'fd00::8',
  'fd01::8',
  'fe80::7%eth1',
  '::7f00:1',
]

function admitted(...networks: string[]): string[] {
  const isTrusted = (remoteAddress: string) =>
    trustIn(networks, subnets)({ remoteAddress, localAddress: '10.0.0.7' })
  assert.deepEqual(own.filter(isTrusted), own)
  return others.filter(isTrusted)
}

it('only the addresses of this machine are trusted by default', () => {
  assert.deepEqual(admitted(), [])
  assert.equal(trustIn(['0.0.0.0/0', '::/0'], subnets)({}), false)
})

it('a range admits its addresses, also in the IPv4-mapped form', () => {
  assert.deepEqual(admitted('10.0.0.0/24'), ['10.0.0.8', '::ffff:10.0.0.8'])
  assert.deepEqual(admitted('10.0.1.8', 'fd01::/16'), ['10.0.1.8', 'fd01::8'])
})

it('local-subnets admits the networks of the interfaces, and nothing behind a router', () => {
  assert.deepEqual(admitted('local-subnets'), ['10.0.0.8', '::ffff:10.0.0.8', '172.18.0.1', 'fd00::8'])
})
