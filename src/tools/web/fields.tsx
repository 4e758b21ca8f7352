/** The text fields for stored bytes. They hold a draft, because a textarea alone would alter pasted text. */
import type { JSX } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'
import { type Draft, emptyDraft, withInserted } from './draft.ts'
import { controls } from './text.ts'

interface Props {
  readonly label: string
  readonly draft: Draft
  readonly isBusy: boolean
  readonly onInput: (draft: Draft) => void
}

/** The assumed editor width, for browsers that cannot size it to its content. */
const columns = 100

export function DraftField(props: Props) {
  const lines = props.draft.text.split('\n')
  const rows = lines.reduce((rows, line) => rows + Math.ceil((line.length + 1) / columns), 1)
  return <Field {...props} attributes={{ rows }} />
}

/** A field that Enter submits. It is a textarea, because an input would drop the line breaks of pasted text. */
export function Line(props: Props & { readonly placeholder: string; readonly class?: string }) {
  return (
    <Field
      {...props}
      onInput={draft => props.onInput(draft.text === '' ? emptyDraft : draft)}
      attributes={{
        class: `one-line ${props.class ?? ''}`,
        placeholder: props.placeholder,
        rows: props.draft.text.split('\n').length,
        onKeyDown(event) {
          if (event.key !== 'Enter' || event.shiftKey || event.isComposing) return
          event.preventDefault()
          event.currentTarget.form!.querySelector<HTMLButtonElement>('[type=submit]')!.click()
        },
      }}
    />
  )
}

const captions = {
  plain: null,
  crlf: 'Line breaks are stored as CRLF.',
  escaped: 'This is not plain text: \\x00 to \\xff stand for bytes, and \\\\ for a backslash.',
}

/** Stops a phone's keyboard from changing what is typed. */
const verbatim = { spellcheck: false, autocapitalize: 'off', autocomplete: 'off' } as const

function Field(props: Props & { readonly attributes: JSX.IntrinsicElements['textarea'] }) {
  const { draft, isBusy, onInput } = props
  const area = useRef<HTMLTextAreaElement>(null)
  const nextCaret = useRef<number | null>(null)
  useLayoutEffect(() => {
    if (nextCaret.current !== null) area.current!.setSelectionRange(nextCaret.current, nextCaret.current)
    nextCaret.current = null
  })
  /** Text that was copied from this field is already in the draft's form, although Windows gives it CRLF. */
  const copied = useRef(emptyDraft)
  const remember = () => {
    const { selectionStart, selectionEnd } = area.current!
    copied.current = { form: draft.form, text: draft.text.slice(selectionStart, selectionEnd) }
  }
  const insert = (event: Event, text: string | null | undefined) => {
    if (!text || isBusy) return
    if (copied.current.form === draft.form && copied.current.text === text.replaceAll('\r\n', '\n')) return
    const { selectionStart: start, selectionEnd: end } = area.current!
    const next = withInserted(draft, start, end, text)
    // If the browser's own insertion has the same result, the user can also undo it.
    const native = draft.text.slice(0, start) + text + draft.text.slice(end)
    if (next.draft.form === draft.form && next.draft.text === native) return
    event.preventDefault()
    nextCaret.current = next.caret
    onInput(next.draft)
  }
  return (
    <>
      <textarea
        {...props.attributes}
        {...verbatim}
        ref={area}
        aria-label={props.label}
        readOnly={isBusy}
        value={draft.text}
        onCopy={remember}
        onCut={remember}
        onDragStart={remember}
        onPaste={event => insert(event, event.clipboardData?.getData('text/plain'))}
        onDrop={event => insert(event, event.dataTransfer?.getData('text/plain'))}
        onBeforeInput={event =>
          event.inputType === 'insertText' && controls.test(event.data ?? '') && insert(event, event.data)
        }
        onInput={event => onInput({ form: draft.form, text: event.currentTarget.value })}
      />
      {captions[draft.form] !== null && <p class="caption">{captions[draft.form]}</p>}
    </>
  )
}
