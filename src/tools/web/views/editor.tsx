/** What the editors of a key share: the field for stored bytes, and writes that detect the changes of other clients. */
import { useState } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { Button, useAction, verbatim } from '../action.tsx'
import { isConflict, post, type Reply } from '../api.ts'
import type { Draft } from '../draft.ts'
import { ErrorMessage } from '../parts.tsx'

export interface OpenKey {
  readonly name: JsonBytes
  /** What the view shows is at least as new as this revision. */
  readonly revision: number
  /** Resolves when the view shows the new state. */
  readonly reload: () => Promise<void>
}

export type Commands = readonly (readonly JsonBytes[])[]

export interface Edit {
  readonly commands: () => Commands | Promise<Commands>
  /** The revision that the user's change is based on. */
  readonly revision: number
  /** Labels the button that repeats the edit without the check. Without it, a key that changes all the time could not be edited. */
  readonly force: string | null
  readonly onDone: (reply: Reply) => void
}

/**
 * Returns the function that applies an edit, and the notice of its failure. `onReload` discards the user's draft.
 * The notice can repeat the edit that failed, so call `clearProblem` when the draft changes.
 */
export function useEdit(open: OpenKey, onReload: () => void = () => {}) {
  const [last, setLast] = useState<Edit | null>(null)
  const { start, isBusy, problem, clearProblem } = useAction(async (edit: Edit, isForced: boolean) => {
    setLast(edit)
    const revision = isForced ? null : edit.revision
    const reply = await post<Reply>('/page/edit', {
      key: open.name,
      revision,
      commands: await edit.commands(),
    })
    // The next edit needs the new revision.
    await open.reload()
    edit.onDone(reply)
  })
  const reload = () =>
    void open.reload().then(() => {
      clearProblem()
      onReload()
    })
  const notice =
    problem === null ? null : isConflict(problem) ? (
      <div class="error-message" role="alert">
        <p>Another client has changed this key, so nothing was written. Reload it to see the change.</p>
        <p class="actions">
          <Button onClick={reload}>Reload</Button>
          {last?.force && <Button onClick={() => start(last, true)}>{last.force}</Button>}
        </p>
      </div>
    ) : (
      <ErrorMessage problem={problem} />
    )
  return { apply: (edit: Edit) => start(edit, false), isBusy, notice, reload, clearProblem }
}

export const isSame = (a: unknown, b: unknown) => JSON.stringify(a) === JSON.stringify(b)

/** The assumed editor width, for browsers that cannot size it to its content. */
const columns = 100

const captions = {
  plain: null,
  crlf: 'Line breaks are stored as CRLF.',
  escaped: 'This is not plain text: \\x00 to \\xff stand for bytes, and \\\\ for a backslash.',
}

export function DraftField(props: {
  readonly label: string
  readonly draft: Draft
  readonly isBusy: boolean
  readonly onInput: (draft: Draft) => void
}) {
  const { form, text } = props.draft
  return (
    <>
      <textarea
        aria-label={props.label}
        rows={text.split('\n').reduce((rows, line) => rows + Math.ceil((line.length + 1) / columns), 1)}
        {...verbatim}
        readOnly={props.isBusy}
        value={text}
        onInput={event => props.onInput({ form, text: event.currentTarget.value })}
      />
      {captions[form] !== null && <p class="caption">{captions[form]}</p>}
    </>
  )
}
