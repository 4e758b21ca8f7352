/** One node: how it is, and what it holds. */
import type { Picture } from '../../api/json/cluster-view.ts'
import { bytesText, countText, durationText } from '../format.ts'
import { Command, Facts, Meter } from '../parts.tsx'
import { useTheme } from '../theme.ts'

export function NodeView({ name, picture }: { readonly name: string; readonly picture: Picture }) {
  const theme = useTheme()
  const { nodes, nodeId: asked, metaLeader } = picture.cluster
  const place = nodes.findIndex(({ nodeId }) => nodeId === name)
  const node = nodes[place]
  if (node === undefined)
    return (
      <div class="statement warning">
        <h1>There is no node {name}</h1>
        <p>
          It may have left. <a href="#/">Back to the cluster</a>
        </p>
      </div>
    )
  const { own, clientAddress, address, zone, state, silentMs, leaders, replicas } = node
  const used = own === null ? 0 : 1 - own.diskFreeBytes / Math.max(1, own.diskTotalBytes)
  const color = theme.nodeColor(place)
  return (
    <>
      <div class={`statement ${node.isDown ? 'bad' : 'good'}`}>
        <h1>
          {name}{' '}
          {node.isDown
            ? `has been silent for ${durationText(silentMs)}`
            : state === 'alive'
              ? 'is up'
              : `is ${state}`}
          .
        </h1>
        <p>
          Leads {leaders} of the {replicas} shards that it holds
          {metaLeader === name ? ', and the meta shard' : ''}.
          {name !== asked && !node.isDown && clientAddress !== '' && (
            <>
              {' '}
              <a href={`${location.protocol}//${clientAddress}/`}>Its own page</a>
            </>
          )}
        </p>
      </div>
      <Facts
        facts={[
          ['Clients', clientAddress || '–'],
          ['Other nodes', address],
          ['Zone', zone || '–'],
          ...(own === null
            ? []
            : ([
                ['Operations', `${countText(own.operations)}/s`],
                ['Processor', `${Math.round(own.cpu * 100)} % of a core`],
                ['Memory', bytesText(own.memoryBytes)],
                ['Running for', durationText(own.uptimeSeconds * 1_000)],
                [
                  'Disk',
                  <>
                    {bytesText(own.diskFreeBytes)} free of {bytesText(own.diskTotalBytes)}
                    <Meter share={used} label="Used" />
                  </>,
                ],
                ['Clock', `${Math.abs(own.clockAheadMs)} ms ${own.clockAheadMs < 0 ? 'behind' : 'ahead'}`],
              ] as const)),
        ]}
      />
      <h2>Its shards</h2>
      <ul class="shard-grid">
        {picture.shards.map(([leader, voters, learners], shard) => {
          if (!voters.includes(place) && !learners.includes(place)) return null
          const role = leader === place ? 'leads' : voters.includes(place) ? 'follows' : 'copies'
          return (
            <li key={shard}>
              <a
                class={role}
                href={`#/shards/${shard}`}
                style={{ '--node': color }}
                aria-label={`Shard ${shard}: ${role}`}
              >
                {shard}
              </a>
            </li>
          )
        })}
      </ul>
      <p class="caption">Filled: it leads. Outlined: it follows. Dashed: it is being copied.</p>
      <h2>To take it out</h2>
      <p>
        {node.isDown
          ? 'Give it up, if its disk or machine is lost, and have its replicas rebuilt: '
          : 'Its replicas move to the others first: '}
        <Command words={node.isDown ? ['replace', name, 'NEW-NODE'] : ['leave', name]} />
      </p>
    </>
  )
}
