/**
 * Our own script format: directives like the public ones (../datadriven.ts), each followed by all of its effects. A
 * script serves as documentation and is compared as a whole.
 *
 *   # comment
 *   directive arg key=value list=(a,b)
 *   input, one item per line
 *   ----
 *   the events, one per line, up to a blank line
 */
import { type Directive, parse } from '../datadriven.ts'

export interface Machine {
  /** Runs one directive and returns its events in order. */
  run(directive: Directive): Promise<readonly string[]>
}

/** Runs a script and returns its text with the actual output. An exception is recorded and ends the script. */
export async function play(text: string, machine: Machine): Promise<string> {
  const lines = text.split('\n')
  const rewritten: string[] = []
  let at = 0
  for (const directive of parse(text)) {
    const marker = lines.indexOf('----', directive.line - 1)
    rewritten.push(...lines.slice(at, marker + 1))
    at = marker + 1
    while (at < lines.length && lines[at]!.trim() !== '') at++
    try {
      const happened = await machine.run(directive)
      rewritten.push(...(happened.length === 0 ? ['nothing'] : happened))
    } catch (error) {
      rewritten.push(`error: ${(error as Error).message}`)
      break
    }
  }
  rewritten.push(...lines.slice(at))
  return rewritten.join('\n')
}
