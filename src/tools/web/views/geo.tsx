/** The geo objects of one namespace on a map. */
import { useRef } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { amount } from '../../../base/lib/plural.ts'
import { type Reply, run } from '../api.ts'
import { WorldMap } from '../map.tsx'
import type { GeoObject } from '../markers.ts'
import { Command, ErrorMessage, useLoaded } from '../parts.tsx'
import { textOf } from '../text.ts'

const objectsMax = 5_000
const everyMs = 3_000

export function GeoView({ namespace }: { readonly namespace: string }) {
  const { value: namespaces, problem } = useLoaded(
    'namespaces',
    async signal =>
      pairsOf(await run(['GEO.LIST'], signal)).map(([name, count]) => ({ name, count: Number(count) })),
    everyMs,
  )
  // A new namespace that sorts first must not replace the one that the user is looking at.
  const shown = useRef('')
  const selected =
    namespace || ((namespaces?.find(({ name }) => name === shown.current) ?? namespaces?.[0])?.name ?? '')
  shown.current = selected
  return (
    <>
      <h1>Geo objects</h1>
      {problem !== null && <ErrorMessage problem={problem} />}
      {namespaces?.length === 0 && namespace === '' && (
        <div class="empty">
          <p>There are no geo objects yet. To save one, run:</p>
          <p>
            <Command words={['geo', 'save', 'fleet', 'truck7', '33.5', '-112.2']} />
          </p>
        </div>
      )}
      {(namespaces?.length ?? 0) > 1 && (
        <nav class="choices" aria-label="Namespaces">
          {namespaces!.map(({ name, count }) => (
            <a
              key={name}
              href={`#/geo/${encodeURIComponent(name)}`}
              aria-current={name === selected ? 'true' : undefined}
            >
              {name} <small>{count.toLocaleString('en')}</small>
            </a>
          ))}
        </nav>
      )}
      {selected !== '' && <Namespace key={selected} namespace={selected} />}
    </>
  )
}

function Namespace({ namespace }: { readonly namespace: string }) {
  const load = async (signal: AbortSignal): Promise<GeoObject[]> => {
    const area = ['BOX', '-90', '-180', '90', '180', 'LIMIT', String(objectsMax)]
    return pairsOf(await run(['GEO.WITHIN', namespace, ...area], signal)).map(([id, position]) => {
      const [latitude, longitude] = position.split(' ').map(Number) as [number, number]
      return { id, x: longitude, y: -latitude }
    })
  }
  const { value: objects, problem } = useLoaded(namespace, load, everyMs)
  if (objects === null)
    return problem === null ? <p class="waiting">Loading…</p> : <ErrorMessage problem={problem} />
  return (
    <>
      <p class="lead">
        {objects.length >= objectsMax
          ? `The first ${amount(objects.length, 'object')}`
          : amount(objects.length, 'object')}{' '}
        in {namespace}.
      </p>
      {problem !== null && <ErrorMessage problem={problem} />}
      <WorldMap objects={objects} />
    </>
  )
}

function pairsOf({ reply }: Reply): [string, string][] {
  return (reply as { key: JsonBytes; value: JsonBytes }[]).map(({ key, value }) => [
    textOf(key),
    textOf(value),
  ])
}
