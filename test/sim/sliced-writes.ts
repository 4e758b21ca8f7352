/** Pushes of so many elements that replicas apply them in slices. Every read must see all elements of a push or none. */
import { fromLatin1 } from '../../src/base/lib/bytes.ts'
import type { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { sliceElements } from '../../src/core/commands/shared/element-slices.ts'
import { commands } from '../../src/core/commands/table.ts'
import { type Client, textOf } from './client.ts'
import type { SimCluster } from './sim-cluster.ts'

const key = 'sliced'
const elements = Array.from({ length: 4 * sliceElements + 1 }, (_, i) => `${i}`)

/** A push fits into one entry, and replicas pause after each slice. */
export const slicedWriteLimits = new Map([
  ['core/keyspace/limits:limits.argumentsMax', 2 * elements.length],
  ['cluster/shard/replica/apply-queue:incrementsMax', 1],
])

export class SlicedWrites {
  private readonly violated: (text: string) => void

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.violated = violated
    const { onEvent } = cluster.world
    // A pause between two slices takes no simulated time, so a client's read would hardly ever fall into one.
    cluster.world.onEvent = () => {
      onEvent?.()
      for (const { node } of cluster.machines)
        for (const replica of node?.host.all() ?? []) {
          const { machine } = replica as unknown as { machine: StateMachine }
          if (!machine.isPaused || machine.isPartial || replica.halted !== null) continue
          const read = machine.read(commands.get('LLEN')!, [fromLatin1(key)], { wallNowMs: null })
          if (read.kind === 'reply') this.check(textOf(read.reply))
        }
    }
  }

  async act(client: Client): Promise<void> {
    const choice = client.random.below(8)
    if (choice === 0) return void (await client.write('DEL', [key]))
    const outcome = await (choice < 5
      ? client.write('RPUSH', [key, ...elements])
      : client.read('LLEN', [key]))
    if (outcome.kind === 'done') this.check(outcome.text)
  }

  private check(length: string | null): void {
    if (Number(length) % elements.length > 0)
      this.violated(`${key} has ${length} elements, although every push has ${elements.length}`)
  }
}
