/**
 * Parses the command lines of the `npm run` tools. An invalid argument is reported with exit status 2 before any work
 * starts.
 */
import { type ParseArgsConfig, parseArgs } from 'node:util'

type Options = NonNullable<ParseArgsConfig['options']>

/** Prints the help and exits with status 0 if help is requested. */
export function parseCommandLine<const Given extends Options>(help: string, options: Given) {
  try {
    const parsed = parseArgs({
      options: { ...options, help: { type: 'boolean', short: 'h', default: false } },
      allowNegative: true,
    })
    if ((parsed.values as { readonly help?: boolean }).help !== true) return parsed.values
  } catch (error) {
    return usage((error as Error).message)
  }
  console.log(help)
  process.exit(0)
}

export function usage(description: string): never {
  console.error(`${description}\n--help says what there is`)
  process.exit(2)
}
