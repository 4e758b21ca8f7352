/** Operations that need a certain setup. They replace some steps of the seeds that have it. */

import { equal } from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/client/client.ts'
import { eventually, Fault, patienceMs } from '../fault.ts'
import { newStream } from '../model.ts'
import { type Setup, writePolicy } from '../setup.ts'
import { emptyPartition, kafkaTopic, streamNames } from '../state.ts'
import type { Operation } from '../world.ts'
import { settled } from './cluster.ts'

const dayMs = 86_400_000
/** The time that a node gets to act on what it finds in its sockets. */
const wakeMs = 2_000

export interface SetupOperation extends Pick<Operation, 'run'> {
  isPossible(setup: Setup): boolean
}

export const setupOperations: Readonly<Record<string, SetupOperation>> = {
  /** A call waits in the socket of a paused node, while its client repeats it elsewhere and then undoes it. */
  pause: {
    isPossible: setup => setup.hasProcesses,
    async run(world, dice) {
      const { site } = world
      const [stream, node] = [world.someStream(dice), dice.pick(site.members)]
      if (stream === undefined || site.members.length < 3 || site.replicationFactor < 3) return
      await settled(site)
      const addresses = [node.address, ...site.addresses.filter(each => each !== node.address)]
      const client = await connect({ addresses, timeout: patienceMs, ...site.loginOf('operator') })
      const retain = async (days: number) => {
        world.note(`set the retention of ${stream.name} to ${days} days`)
        await client.streams.change(stream.name, { retentionMs: days * dayMs })
        world.model.alter(stream.name, { retentionMs: days * dayMs })
      }
      try {
        await retain(2)
        world.note(`pause ${node.id}`)
        node.process!.freeze()
        await retain(3)
        await retain(4)
      } finally {
        world.note(`resume ${node.id}`)
        node.process!.resume()
        await sleep(wakeMs)
        await client.destroy()
      }
      await settled(site)
    },
  },

  kill: {
    isPossible: setup => setup.hasProcesses,
    async run(world, dice) {
      const { members } = world.site
      const victims = dice.chance(0.25) ? members : [dice.pick(members)]
      await sleep(dice.below(200))
      world.note(`kill and restart ${victims.map(each => each.id).join(', ')}`)
      await Promise.all(victims.map(each => each.process!.kill()))
      await Promise.all(victims.map(each => each.start()))
      await world.run(`health --wait --nodes ${members.length}`)
    },
  },

  /** Grants a right, and revokes it from the open connection. */
  'change-rules': {
    isPossible: setup => setup.hasUsers,
    async run({ site, note }) {
      for (const mayRead of [true, false]) {
        note(`${mayRead ? 'grant' : 'revoke'} a right in the policy file`)
        writePolicy(site.accessDirectory, mayRead)
        await eventually('a change of the rules has no effect', async () => {
          const redis = await site.redis('guest', 0)
          const reply = await redis.exists('missing').then(String, (error: Error) => error.message)
          equal(reply.split(' ')[0], mayRead ? '0' : 'NOPERM')
        })
      }
    },
  },

  /** Two operators change different settings of one stream at once. Neither change may undo the other. */
  'change-twice': {
    isPossible: setup => setup.hasSecondOperator,
    async run(world, dice) {
      const stream = world.someStream(dice)
      if (stream === undefined) return
      const [count, retentionMs] = [stream.partitions.length + 1, dayMs + dice.below(1_000)]
      await Promise.all([
        dice.chance(0.5) || stream.settings.compactAfterMs !== null
          ? world.run(`stream change ${stream.name} --partitions ${count} --force`)
          : world.kafka('createPartitions', { topicPartitions: [{ topic: stream.name, count }] }),
        world.run(`stream change ${stream.name} --retention ${retentionMs}ms`),
      ])
      world.model.alter(stream.name, { retentionMs })
      world.model.changeStream(stream.name, each => [
        each && { ...each, partitions: [...each.partitions, emptyPartition] },
      ])
    },
  },

  /** Two operators create one stream at once. Exactly one of them succeeds. */
  'create-twice': {
    isPossible: setup => setup.hasSecondOperator,
    async run(world, dice) {
      const isFree = (name: string) => name !== kafkaTopic && !world.model.state.streams.has(name)
      const name = dice.pickWhere(streamNames, isFree)
      if (name === undefined) return
      const create = (count: number) => world.run(`stream create ${name} -p ${count}`, { mayFail: /exists/ })
      const results = await Promise.all([1, 2].map(create))
      const created = [1, 2].filter((_, i) => results[i]!.status === 0)
      if (created.length === 2) throw new Fault('a stream was created twice', name)
      // If both are told that it exists, an attempt with an unknown outcome has created it.
      world.model.changeStream(name, () => (created.length > 0 ? created : [1, 2]).map(n => newStream(n, {})))
    },
  },
}
