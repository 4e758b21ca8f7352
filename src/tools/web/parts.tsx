/** Components and hooks that several views share. */
import type { ComponentChildren } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type { JsonBytes } from '../../base/api/json/bytes.ts'
import type { PageNode } from '../../base/api/json/cluster-view.ts'
import { isDenial, type Problem, problemOf } from './api.ts'
import { commandLine } from './command-line.ts'
import { bytesOf, controls, escapedBytes, textOf } from './text.ts'
import { useTheme } from './theme.ts'

/** A command line with a copy button. `words` are the arguments of `roundhouse`. */
export function Command({
  words,
  before = '',
}: {
  readonly words: readonly string[]
  readonly before?: string
}) {
  const text = before + commandLine(words, location.host)
  const [isCopied, setCopied] = useState(false)
  // Browsers offer the clipboard only over TLS or on localhost.
  const { clipboard } = navigator as { clipboard?: Clipboard }
  const copy = async () => {
    await clipboard!.writeText(text)
    setCopied(true)
    setTimeout(() => setCopied(false), 1_500)
  }
  return (
    <span class="command">
      <code>{text}</code>
      {clipboard !== undefined && (
        <button type="button" onClick={() => void copy()} aria-label={`Copy ${text}`}>
          {isCopied ? 'Copied' : 'Copy'}
        </button>
      )}
    </span>
  )
}

export function NodeName({
  nodes,
  name,
}: {
  readonly nodes: readonly PageNode[]
  readonly name: string | null
}) {
  const theme = useTheme()
  if (name === null) return <span class="bad">none</span>
  const index = nodes.findIndex(({ nodeId }) => nodeId === name)
  return (
    <a class="node" href={`#/nodes/${encodeURIComponent(name)}`}>
      <i style={{ background: index < 0 ? 'var(--muted)' : theme.nodeColor(index) }} />
      {name}
    </a>
  )
}

export function Facts({
  facts,
}: {
  readonly facts: readonly (readonly [name: string, value: ComponentChildren])[]
}) {
  return (
    <dl class="facts">
      {facts.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  )
}

/** A column heading, optionally with a style and with a label for screen readers. */
export type Head = string | readonly [text: string, style: 'number' | 'share-cell', label?: string]

export function Heads({ heads }: { readonly heads: readonly Head[] }) {
  return (
    <thead>
      <tr>
        {heads.map(head => {
          const [text, style, label] = typeof head === 'string' ? [head] : head
          return (
            <th key={text} scope="col" class={style} aria-label={label}>
              {text}
            </th>
          )
        })}
      </tr>
    </thead>
  )
}

export function ErrorMessage({ problem }: { readonly problem: Problem }) {
  return (
    <p class="error-message" role="alert">
      {problem.message} {problem.status === 401 && <SignInLink />}
    </p>
  )
}

/** Makes the browser prompt for a password, and returns to this view. */
export function SignInLink() {
  return <a href={`/login${location.search}${location.hash}`}>Sign in</a>
}

/** Stored bytes as text. Control characters, which would be invisible, are shown as marked escapes. */
export function Bytes({ bytes }: { readonly bytes: JsonBytes }) {
  const pieces = textOf(bytes).split(controls)
  const escaped = pieces.map((piece, i) => (i % 2 === 0 ? piece : escapedBytes(bytesOf(piece))))
  if (pieces.length > markedPiecesMax) return <>{escaped.join('')}</>
  return <>{escaped.map((piece, i) => (i % 2 === 0 ? piece : <mark key={i}>{piece}</mark>))}</>
}

/** More elements than this would make a large value slow to show. */
const markedPiecesMax = 10_000

/** A fraction, such as disk usage. */
export function Meter({ share, label }: { readonly share: number; readonly label: string }) {
  const percent = Math.round(Math.min(1, Math.max(0, share)) * 100)
  return <meter min={0} max={100} high={85} value={percent} aria-label={label} />
}

export interface Loaded<Value> {
  readonly value: Value | null
  readonly problem: Problem | null
  /** Resolves when a load that started after the call has ended, or when the view is closed. */
  readonly reload: () => Promise<void>
}

/**
 * Loads when `key` changes, and every `everyMs` while the tab is visible. The last value is kept during a reload, and
 * after an error that says nothing about it.
 */
export function useLoaded<Value>(
  key: string,
  load: (signal: AbortSignal) => Promise<Value>,
  everyMs: number | null = null,
): Loaded<Value> {
  const [state, setState] = useState<{ key: string; value: Value | null; problem: Problem | null }>({
    key,
    value: null,
    problem: null,
  })
  const [round, setRound] = useState(0)
  const current = useRef(load)
  current.current = load
  /** The callers of `reload` that wait, or null once the view is closed. */
  const waiting = useRef<(() => void)[] | null>([])
  useEffect(
    () => () => {
      for (const resolve of waiting.current!) resolve()
      waiting.current = null
    },
    [],
  )
  useEffect(() => {
    const controller = new AbortController()
    let timer = 0
    let isDenied = false
    let isFirst = true
    const again = async () => {
      const served = [...(waiting.current ?? [])]
      // The first load does not wait for the tab, because a view that does not poll has no other.
      if (!document.hidden || isFirst) {
        isFirst = false
        try {
          const value = await current.current(controller.signal)
          if (!controller.signal.aborted) setState({ key, value, problem: null })
        } catch (error) {
          if (controller.signal.aborted) return
          const problem = problemOf(error)
          isDenied = isDenial(problem)
          const isKept = !isDenied && problem.status !== 404
          setState(before => ({ key, value: before.key === key && isKept ? before.value : null, problem }))
        }
        if (controller.signal.aborted) return
        waiting.current = waiting.current?.filter(each => !served.includes(each)) ?? null
        for (const resolve of served) resolve()
      }
      if (everyMs !== null && !controller.signal.aborted && !isDenied)
        timer = window.setTimeout(() => void again(), everyMs)
    }
    void again()
    return () => {
      controller.abort()
      clearTimeout(timer)
    }
  }, [key, everyMs, round])
  const own = state.key === key ? state : { value: null, problem: null }
  const reload = () =>
    new Promise<void>(resolve => {
      if (waiting.current === null) return resolve()
      waiting.current.push(resolve)
      setRound(before => before + 1)
    })
  return { value: own.value, problem: own.problem, reload }
}
