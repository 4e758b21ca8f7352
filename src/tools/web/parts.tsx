/** Components and hooks that several views share. */
import type { ComponentChildren } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import type { PageNode } from '../../base/api/json/cluster-view.ts'
import { type Problem, problemOf } from './api.ts'
import { commandLine } from './command-line.ts'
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

/** Wraps a user action and keeps the error of its last run. */
export function useAction(work: () => Promise<unknown>): readonly [act: () => void, problem: Problem | null] {
  const [problem, setProblem] = useState<Problem | null>(null)
  const act = () =>
    void work().then(
      () => setProblem(null),
      error => setProblem(problemOf(error)),
    )
  return [act, problem]
}

export function Form(props: {
  readonly class: string
  readonly onSubmit: () => void
  readonly children: ComponentChildren
}) {
  const submit = (event: Event) => {
    event.preventDefault()
    props.onSubmit()
  }
  return (
    <form class={props.class} onSubmit={submit}>
      {props.children}
    </form>
  )
}

export function ErrorMessage({ problem }: { readonly problem: Problem }) {
  return (
    <p class="error-message" role="alert">
      {problem.message}
    </p>
  )
}

/** A fraction, such as disk usage. */
export function Meter({ share, label }: { readonly share: number; readonly label: string }) {
  const percent = Math.round(Math.min(1, Math.max(0, share)) * 100)
  return <meter min={0} max={100} high={85} value={percent} aria-label={label} />
}

export interface Loaded<Value> {
  readonly value: Value | null
  readonly problem: Problem | null
  readonly reload: () => void
}

/** Loads when `key` changes, and every `everyMs` while the tab is visible. The last value is kept during a reload. */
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
  useEffect(() => {
    const controller = new AbortController()
    let timer = 0
    let isDenied = false
    const again = async () => {
      if (!document.hidden) {
        try {
          const value = await current.current(controller.signal)
          if (!controller.signal.aborted) setState({ key, value, problem: null })
        } catch (error) {
          if (controller.signal.aborted) return
          // Stop polling after a denial: it would be denied and logged every time.
          isDenied = problemOf(error).status === 403
          setState(before => ({
            key,
            value: before.key === key ? before.value : null,
            problem: problemOf(error),
          }))
        }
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
  return { value: own.value, problem: own.problem, reload: () => setRound(before => before + 1) }
}
