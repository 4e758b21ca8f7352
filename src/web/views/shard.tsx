/** One shard: who has it, and which of its slots are busy. */

import { addHeat, heatLevel } from '../../api/heat.ts'
import type { Picture } from '../../api/json/cluster-view.ts'
import { slotCount, slotsOfShard } from '../../api/slot.ts'
import { countText } from '../format.ts'
import { Command, Facts, NodeName } from '../parts.tsx'
import { useTheme } from '../theme.ts'

const hottestMax = 5

export function ShardView({ shard, picture }: { readonly shard: number; readonly picture: Picture }) {
  const theme = useTheme()
  const { shards, cluster, heat } = picture
  const row = shards[shard]
  if (row === undefined)
    return (
      <div class="statement warning">
        <h1>There is no such shard</h1>
        <p>
          They go from 0 to {shards.length - 1}. <a href="#/">Back to the cluster</a>
        </p>
      </div>
    )
  const [leader, voters, learners, term] = row
  const { from, to } = slotsOfShard(shard, shards.length)
  const rates = new Float32Array(slotCount)
  addHeat(heat, rates)
  const own = Array.from(rates.subarray(from, to))
  const total = own.reduce((sum, rate) => sum + rate, 0)
  const hottest = own
    .map((rate, i) => ({ rate, slot: from + i }))
    .filter(({ rate }) => rate > 0)
    .sort((a, b) => b.rate - a.rate)
    .slice(0, hottestMax)
  const name = (place: number) => cluster.nodes[place]?.nodeId ?? null
  const color = leader < 0 ? theme.bad : theme.nodeColor(leader)
  const neighbour = (step: number) => (shard + step + shards.length) % shards.length
  return (
    <>
      <div class={`statement ${leader < 0 ? 'bad' : 'good'}`}>
        <h1>{leader < 0 ? `Shard ${shard} has no leader.` : `Shard ${shard} is led by ${name(leader)}.`}</h1>
        <p>
          Slots {from} to {to - 1}. <a href={`#/shards/${neighbour(-1)}`}>Shard {neighbour(-1)}</a>{' '}
          <a href={`#/shards/${neighbour(1)}`}>Shard {neighbour(1)}</a>
        </p>
      </div>
      <Facts
        facts={[
          ['Leader', <NodeName nodes={cluster.nodes} name={leader < 0 ? null : name(leader)} />],
          ...voters
            .filter(place => place !== leader)
            .map(place => ['Follower', <NodeName nodes={cluster.nodes} name={name(place)} />] as const),
          ...learners.map(
            place => ['Being copied to', <NodeName nodes={cluster.nodes} name={name(place)} />] as const,
          ),
          ['Term', String(term)],
          ['Load', `${countText(total)} operations/s`],
        ]}
      />
      <h2>Its slots</h2>
      <div
        class="slot-grid"
        role="img"
        aria-label={`${hottest.length === 0 ? 'No slot is' : 'Some slots are'} busy`}
      >
        {own.map((rate, i) => (
          <i
            key={i}
            title={`Slot ${from + i}: ${countText(rate)}/s`}
            style={{
              background: color,
              opacity: rate === 0 ? 0.16 : Math.min(1, 0.35 + heatLevel(rate) / 56),
            }}
          />
        ))}
      </div>
      <p class="caption">
        {hottest.length === 0
          ? 'No keys of this shard are in use right now.'
          : `Busiest: ${hottest.map(({ slot, rate }) => `slot ${slot} with ${countText(rate)}/s`).join(', ')}.`}
      </p>
      <h2>To compare its replicas</h2>
      <p>
        <Command words={['verify', String(shard)]} />
      </p>
    </>
  )
}
