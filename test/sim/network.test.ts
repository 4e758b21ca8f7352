import { describe } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { FakePeerService, FakeService } from '../wire/grpc/fake-service.ts'
import { me, peersContract } from '../wire/peer/peers-contract.ts'
import { type Endpoint, SimNetwork } from './network.ts'
import { World } from './world.ts'

describe('the simulated transport', () =>
  peersContract(async () => {
    const world = new World(1)
    const network = new SimNetwork(world)
    network.faults.isReordering = false
    const service = new FakeService()
    const peerService = new FakePeerService()
    const both = new Proxy(service, {
      get: (_, name) => Reflect.get(name in peerService ? peerService : service, name),
    }) as unknown as Endpoint['service']
    const endpoint = (address: string) => ({
      address,
      identity: () => ({ ...me, nodeId: address.split(':')[0]! }),
      service: both,
      soon: (ms: number, run: () => void) => world.at(ms, run),
      isPaused: false,
    })
    const n1 = endpoint('n1:1')
    network.attach(n1)
    let isOpen = true
    const running = (async () => {
      for (; isOpen; await nextTurn()) await world.run(world.nowMs + 10)
    })()
    return {
      service,
      peerService,
      address: n1.address,
      vacantAddress: 'n3:1',
      connect: () => network.peersOf(endpoint('n2:1'), node => (node === 'n1' ? n1.address : null)),
      async stop() {
        n1.service = null
      },
      close() {
        isOpen = false
        return running
      },
    }
  }))
