import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { AddressChooser, advertisedAddress, gatewaysIn } from '../../../src/wire/shared/advertised.ts'

/** A machine with two interfaces. The function that it returns takes the two ends of a connection. */
async function machine(address: string, clientAddress: string, internalNetworks: string[] = []) {
  const names: Record<string, string[]> = { node1: ['172.18.0.2'], 'public.example': ['192.168.1.7'] }
  const chooser = new AddressChooser(
    { address, clientAddress, internalNetworks },
    {
      resolve: async name => names[name] ?? [],
      interfaces: () => ['127.0.0.1/8', '172.18.0.2/16', '192.168.1.7/24', 'fd00::2/64'],
      gateways: () => ['172.18.0.1', 'fd00:0000:0000:0000:0000:0000:0000:0001'],
    },
  )
  await chooser.refresh()
  return (remoteAddress: string, localAddress: string) => chooser.kindOf({ localAddress, remoteAddress })
}

describe('the kind of address that a client gets', () => {
  it('tells another container from a client that comes through a published port', async () => {
    const kindOf = await machine('node1:8080', '127.0.0.1:8081')
    assert.equal(kindOf('172.18.0.9', '172.18.0.2'), 'peer')
    assert.equal(kindOf('::ffff:172.18.0.9', '::ffff:172.18.0.2'), 'peer')
    assert.equal(kindOf('172.18.0.1', '172.18.0.2'), 'client')
    assert.equal(kindOf('192.168.65.1', '172.18.0.2'), 'client')
    assert.equal(kindOf('127.0.0.1', '127.0.0.1'), 'client')
  })

  it('does the same with IPv6', async () => {
    const kindOf = await machine('[fd00::2]:8080', '[::1]:8081')
    assert.equal(kindOf('fd00::9', 'fd00::2'), 'peer')
    assert.equal(kindOf('fd00::1', 'fd00::2'), 'client')
  })

  it('follows the interface if each address has one', async () => {
    const kindOf = await machine('node1:8080', 'public.example:8080')
    assert.equal(kindOf('10.9.9.9', '172.18.0.2'), 'peer')
    assert.equal(kindOf('192.168.1.8', '192.168.1.7'), 'client')
  })

  it('tells loopback addresses apart', async () => {
    const kindOf = await machine('127.0.0.2:8080', '127.0.1.2:8080')
    assert.equal(kindOf('127.0.0.1', '127.0.0.2'), 'peer')
    assert.equal(kindOf('127.0.0.1', '127.0.1.2'), 'client')
  })

  it('is the client address if the hosts are equal or a name does not resolve', async () => {
    assert.equal((await machine('172.18.0.2:1', '172.18.0.2:2'))('172.18.0.9', '172.18.0.2'), 'client')
    assert.equal((await machine('unknown:1', '127.0.0.1:2'))('172.18.0.9', '172.18.0.2'), 'client')
  })

  it('depends only on the source if internal networks are set', async () => {
    const kindOf = await machine('node1:8080', 'lb.example:8080', ['10.244.0.0/16', '192.0.2.1'])
    assert.equal(kindOf('10.244.3.4', '172.18.0.2'), 'peer')
    assert.equal(kindOf('192.0.2.1', '172.18.0.2'), 'peer')
    assert.equal(kindOf('172.18.0.9', '172.18.0.2'), 'client')
  })

  it('selects one address of a node', () => {
    const node = { address: 'in:1', clientAddress: 'out:2' }
    assert.deepEqual([advertisedAddress(node, 'peer'), advertisedAddress(node, 'client')], ['in:1', 'out:2'])
    assert.equal(advertisedAddress({ ...node, clientAddress: '' }, 'client'), 'in:1')
  })

  it('knows the gateways from the routing tables', () => {
    const ipv4 =
      'Iface\tDestination\tGateway \tFlags\neth0\t00000000\t010012AC\t0003\neth0\t000012AC\t00000000\t0001\n'
    assert.deepEqual(gatewaysIn(ipv4, 2), ['172.18.0.1'])
    const zero = '0'.repeat(32)
    assert.deepEqual(gatewaysIn(`${zero} 00 ${zero} 00 fd00${'0'.repeat(27)}1 00000400 eth0\n`, 4), [
      'fd00:0000:0000:0000:0000:0000:0000:0001',
    ])
  })
})
