/** The verdict at the top of the cluster view: the state, the reasons, and what to do. */
import type { ComponentChildren } from 'preact'
import type { Action } from '../../base/api/health/findings.ts'
import type { Verdict } from '../../base/api/health/verdict.ts'
import { useLive } from './live.ts'
import { Command } from './parts.tsx'

const titles = { healthy: 'Healthy', degraded: 'Degraded', unavailable: 'Unavailable' } as const
const tones = { healthy: 'good', degraded: 'warning', unavailable: 'bad' } as const

export function VerdictBanner({
  verdict: { state, summary, safety, findings },
}: {
  readonly verdict: Verdict
}) {
  const reasons = findings.map(({ message }) => message).join('; ')
  return (
    <Statement tone={tones[state]}>
      <h1 aria-live="polite">
        {titles[state]}
        {reasons !== '' && <span class="reasons">{`${state === 'healthy' ? ', but' : ':'} ${reasons}`}</span>}
      </h1>
      <p>{summary}</p>
      {safety !== undefined && <p class="safety">{safety}</p>}
      {findings.length > 0 && <Actions actions={findings.flatMap(({ actions }) => actions)} />}
    </Statement>
  )
}

/** The headline of a view of the cluster. It makes no claim while no updates arrive. */
export function Statement(props: {
  readonly tone: 'good' | 'warning' | 'bad'
  readonly children: ComponentChildren
}) {
  if (useLive().problem === null) return <section class={`statement ${props.tone}`}>{props.children}</section>
  return (
    <section class="statement warning">
      <h1>State unknown</h1>
      <p>No updates arrive. The rest of this view is from the last one.</p>
    </section>
  )
}

export function Actions({ actions }: { readonly actions: readonly Action[] }) {
  return (
    <ul class="steps">
      {actions.map(({ text, command }) => (
        <li key={text + command}>
          {text} {command !== undefined && <Command words={command} />}
        </li>
      ))}
    </ul>
  )
}
