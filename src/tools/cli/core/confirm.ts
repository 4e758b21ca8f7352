import { createInterface } from 'node:readline/promises'
import { type Shell, UsageError } from './shell.ts'

/** Confirms a destructive action. Typing a word is harder to do by accident than pressing a key. */
export async function confirmed(word: string, shell: Shell): Promise<boolean> {
  if (!process.stdin.isTTY || !shell.stdout.isTerminal || shell.stdin.stream === null)
    throw new UsageError(['cannot ask for confirmation without a terminal; use --yes'])
  const prompt = createInterface({ input: process.stdin, output: process.stdout })
  try {
    const response = await prompt.question(`Type ${word} to continue: `, { signal: shell.signal })
    return response.trim() === word
  } finally {
    prompt.close()
  }
}
