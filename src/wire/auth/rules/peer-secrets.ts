/** The peer secret file has one secret per line. A node accepts all of them and sends the first. */

export const secretLengthMin = 16

export interface PeerSecrets {
  /** In the order in which a node tries them. Empty if the file has none. */
  readonly secrets: readonly string[]
  /** The numbers of the lines that are too short to be a secret. */
  readonly shortLines: readonly number[]
}

/**
 * Releases up to 0.6 take the whole file as one secret, which may span lines, as the output of `openssl rand -base64 96`
 * does. The whole text is therefore a secret too. Lines that anyone can guess are not: comments, and those of a PEM file.
 */
export function readPeerSecrets(text: string): PeerSecrets {
  const whole = text.trim()
  if (whole.includes('-----BEGIN')) return { secrets: [whole], shortLines: [] }
  const lines = text.split('\n').map(line => (line.trim().startsWith('#') ? '' : line.trim()))
  const [first, ...others] = lines.filter(line => line.length >= secretLengthMin)
  const secrets = [first ?? whole, whole, ...others].filter(each => each.length >= secretLengthMin)
  const shortLines = lines.flatMap((line, i) => (line !== '' && line.length < secretLengthMin ? [i + 1] : []))
  return { secrets: [...new Set(secrets)], shortLines }
}
