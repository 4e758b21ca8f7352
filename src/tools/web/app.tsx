/** The application frame: navigation, connection state, and the view that the URL selects. */

import { useEffect, useRef, useState } from 'preact/hooks'
import { type Live, useLive } from './live.ts'
import { ErrorMessage, SignInLink } from './parts.tsx'
import { type Choice, chooseTheme, chosenTheme } from './theme.ts'
import { mayDiscard } from './unsaved.ts'
import { ClusterView } from './views/cluster.tsx'
import { DatabasesView } from './views/databases.tsx'
import { EventsView } from './views/events.tsx'
import { GeoView } from './views/geo.tsx'
import { KeysView } from './views/keys.tsx'
import { NodeView } from './views/node.tsx'
import { ShardView } from './views/shard.tsx'
import { SlowCallsView } from './views/slow-calls.tsx'
import { StreamView } from './views/stream.tsx'
import { StreamsView } from './views/streams.tsx'

const tabs = [
  ['cluster', 'Cluster'],
  ['events', 'Events'],
  ['streams', 'Streams'],
  ['keys', 'Keys'],
  ['geo', 'Geo'],
  ['slowlog', 'Slow calls'],
] as const

/** Splits a URL fragment such as `#/streams/orders` into the view and its arguments. */
export function usePath(): readonly string[] {
  const [hash, setHash] = useState(location.hash)
  useEffect(() => {
    const listener = ({ oldURL }: HashChangeEvent) => {
      if (mayDiscard()) setHash(location.hash)
      else history.pushState(null, '', oldURL)
    }
    addEventListener('hashchange', listener)
    return () => removeEventListener('hashchange', listener)
  }, [])
  return hash.replace(/^#\/?/, '').split('/').map(decoded)
}

/** A typed URL may contain a literal %. */
function decoded(part: string): string {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}

export function App() {
  const live = useLive()
  const [view = '', name = '', more = ''] = usePath()
  const main = useRef<HTMLElement>(null)
  const isFirst = useRef(true)
  const tab = { '': 'cluster', nodes: 'cluster', shards: 'cluster', databases: 'keys' }[view] ?? view
  useEffect(() => {
    document.title = [name, tabs.find(([id]) => id === tab)?.[1], 'Roundhouse'].filter(Boolean).join(' · ')
    // Move the focus to the new view, except in the key list, which keeps its focus and scroll position.
    if (!isFirst.current && view !== 'keys') main.current?.focus()
    isFirst.current = false
    if (view !== 'keys') scrollTo(0, 0)
  }, [view, view === 'keys' ? '' : name])
  return (
    <>
      <header class="bar">
        <a class="brand" href="#/">
          <Mark />
          Roundhouse
        </a>
        <nav aria-label="Views">
          {tabs.map(([id, title]) => (
            <a
              key={id}
              href={id === 'cluster' ? '#/' : `#/${id}`}
              aria-current={id === tab ? 'page' : undefined}
            >
              {title}
            </a>
          ))}
        </nav>
        <Connection live={live} />
        <ThemeChoice />
      </header>
      <main ref={main} tabIndex={-1}>
        <ConnectionLost live={live} />
        {live.problem?.status === 401 && <SignedOut message={live.problem.message} />}
        {viewOf(view, name, more, live)}
      </main>
    </>
  )
}

function viewOf(view: string, name: string, more: string, live: Live) {
  const { overview, problem } = live
  if (view === 'streams')
    return name === '' ? <StreamsView live={live} /> : <StreamView key={name} name={name} live={live} />
  if (view === 'databases') return <DatabasesView />
  if (view === 'keys')
    return <KeysView selected={name === 'base64' && more !== '' ? { base64: more } : name} />
  if (view === 'events')
    return (
      <EventsView
        key={`${name}/${more}`}
        filters={name === 'node' || name === 'shard' ? { [name]: more } : {}}
      />
    )
  if (view === 'geo') return <GeoView namespace={name} />
  if (overview === null) {
    if (problem?.status === 401) return null
    if (problem?.status !== 403)
      return problem === null ? <p class="waiting">Connecting…</p> : <ErrorMessage problem={problem} />
    return (
      <div class="statement warning">
        <h1>You do not have access to the cluster view</h1>
        <p>{problem.message}. The other tabs show the streams and keys that you can read.</p>
        <p>
          <SignInLink />
        </p>
      </div>
    )
  }
  if (view === 'slowlog') return <SlowCallsView />
  if (view === 'nodes') return <NodeView name={name} overview={overview} />
  if (view === 'shards') return <ShardView shard={Number(name)} overview={overview} />
  return <ClusterView overview={overview} />
}

function SignedOut({ message }: { readonly message: string }) {
  return (
    <div class="statement warning signed-out" role="alert">
      <h1>You are signed out</h1>
      <p>
        {message}. <SignInLink />
      </p>
    </div>
  )
}

/** Names the connected node and its version, and shows whether it still responds. */
function Connection({ live: { overview, problem } }: { readonly live: Live }) {
  if (overview === null) return <span class="connection" />
  const isLost = problem !== null
  const { clusterId, nodeId, nodes } = overview.cluster
  const version = nodes.find(node => node.nodeId === nodeId)?.version
  return (
    <span class={isLost ? 'connection lost' : 'connection'} title={`Cluster ${clusterId}`}>
      <i aria-hidden="true" />
      {isLost ? `${nodeId} is not responding` : `Live from ${nodeId}${version ? ` · ${version}` : ''}`}
    </span>
  )
}

/** Shown after the connection is lost: the age of the data, and links to other nodes. */
function ConnectionLost({ live: { overview, problem, receivedMs } }: { readonly live: Live }) {
  const [, tick] = useState(0)
  useEffect(() => {
    if (problem === null) return
    const timer = setInterval(() => tick(performance.now()), 1_000)
    return () => clearInterval(timer)
  }, [problem === null])
  if (problem === null || overview === null) return null
  const { nodeId, nodes } = overview.cluster
  const others = nodes.filter(
    node => node.nodeId !== nodeId && node.state === 'alive' && node.clientAddress !== '',
  )
  const seconds = Math.round((performance.now() - receivedMs) / 1_000)
  return (
    <div class="lost-note" role="alert">
      <p>
        <strong>{nodeId} is not responding.</strong>{' '}
        <span aria-live="off">This data is {seconds} s old.</span>
        {others.length > 0 && ' Try another node: '}
        {others.slice(0, 4).map(node => (
          <a
            key={node.nodeId}
            href={`${location.protocol}//${node.clientAddress}/${location.search}${location.hash}`}
          >
            {node.nodeId}
          </a>
        ))}
      </p>
    </div>
  )
}

function ThemeChoice() {
  const [choice, setChoice] = useState(chosenTheme)
  return (
    <select
      class="theme"
      aria-label="Color theme"
      value={choice}
      onChange={event => {
        const next = event.currentTarget.value as Choice
        chooseTheme(next)
        setChoice(next)
      }}
    >
      <option value="auto">Auto</option>
      <option value="light">Light</option>
      <option value="dark">Dark</option>
    </select>
  )
}

function Mark() {
  return (
    <svg viewBox="0 0 32 32" aria-hidden="true">
      <g fill="none" stroke-width="5">
        <path class="mark-one" d="M16 4.500a11.500 11.500 0 0 1 9.960 17.250" />
        <path class="mark-two" d="M24.600 23.640a11.500 11.500 0 0 1-17.200 0" />
        <path class="mark-three" d="M6.040 21.750A11.500 11.500 0 0 1 13.600 4.750" />
      </g>
      <circle cx="16" cy="16" r="3" fill="currentColor" />
    </svg>
  )
}
