/** What a user does: an action runs once per gesture, and keeps its error. */
import type { ComponentChildren } from 'preact'
import { useRef, useState } from 'preact/hooks'
import { type Problem, problemOf } from './api.ts'

export interface Action<Args extends unknown[] = []> {
  /** Does nothing while the previous run is in progress. */
  readonly start: (...args: Args) => void
  readonly isBusy: boolean
  /** The error of the last run. */
  readonly problem: Problem | null
  readonly clearProblem: () => void
}

export function useAction<Args extends unknown[] = []>(
  work: (...args: Args) => Promise<unknown>,
): Action<Args> {
  const [state, setState] = useState({ isBusy: false, problem: null as Problem | null })
  // State changes only with the next render, which can come after the next click.
  const isRunning = useRef(false)
  const start = (...args: Args) => {
    if (isRunning.current) return
    isRunning.current = true
    setState(before => ({ ...before, isBusy: true }))
    void work(...args)
      .then(() => null, problemOf)
      .then(problem => {
        isRunning.current = false
        setState({ isBusy: false, problem })
      })
  }
  return { ...state, start, clearProblem: () => setState(before => ({ ...before, problem: null })) }
}

/** Ignores the second click of a double click, which can come after the first one's work is done. Without `onClick`, it submits. */
export function Button(props: {
  readonly onClick?: () => void
  readonly class?: string
  readonly label?: string
  readonly disabled?: boolean
  readonly children: ComponentChildren
}) {
  return (
    <button
      type={props.onClick === undefined ? 'submit' : 'button'}
      class={props.class}
      aria-label={props.label}
      disabled={props.disabled}
      onClick={event => (event.detail > 1 ? event.preventDefault() : props.onClick?.())}
    >
      {props.children}
    </button>
  )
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
