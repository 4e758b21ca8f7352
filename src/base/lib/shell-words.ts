/** Joins words into a command line. Words are quoted where needed, so that a shell never executes a user-chosen name. */
export function shellWords(words: readonly string[]): string {
  return words
    .map(word => (/^[\w./:,@=+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`))
    .join(' ')
}
