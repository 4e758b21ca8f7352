import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { PeerCertificate } from 'node:tls'
import { tlsOptions } from '../../../src/base/net/tls/channel.ts'
import { ClusterName } from '../../../src/wire/peer/cluster-name.ts'

describe('the name of a cluster', () => {
  it('expands to all addresses of its latest resolution', async () => {
    let behind = ['10.0.0.1', 'fd00::2']
    const name = new ClusterName('nodes.example', async host => {
      assert.equal(host, 'nodes.example')
      return behind.map(address => ({ address }))
    })
    assert.equal(name.nameOf('10.0.0.1'), null)
    assert.deepEqual(await name.refresh(), ['10.0.0.1', 'fd00::2'])
    assert.equal(name.nameOf('fd00::2'), 'nodes.example')
    behind = ['10.0.0.3']
    assert.deepEqual(await name.refresh(), ['10.0.0.3'])
    assert.deepEqual([name.nameOf('10.0.0.1'), name.nameOf('10.0.0.3')], [null, 'nodes.example'])
  })

  it('is accepted in a certificate in place of an address that it resolves to, but no other name is', () => {
    const material = { chainPem: null, keyPem: null, caPem: null }
    const check = (certificate: string, name: string | null) =>
      tlsOptions('10.0.0.1', material, name).checkServerIdentity!('', {
        subject: {},
        subjectaltname: certificate,
      } as unknown as PeerCertificate)?.message
    assert.equal(check('DNS:node1, IP Address:10.0.0.1', null), undefined)
    assert.equal(check('DNS:node1, IP Address:10.0.0.1', 'nodes.example'), undefined)
    assert.equal(check('DNS:node1, DNS:nodes.example', 'nodes.example'), undefined)
    assert.match(check('DNS:node1, DNS:nodes.example', null) ?? '', /10\.0\.0\.1/)
    assert.match(check('DNS:node1', 'nodes.example') ?? '', /10\.0\.0\.1/)
    assert.equal(tlsOptions('10.0.0.1', material, 'nodes.example').servername, 'nodes.example')
    assert.equal(tlsOptions('10.0.0.1', material).servername, undefined)
  })
})
