import { radiusCommand } from './radius.ts'

export const georadiusbymemberRo = radiusCommand('GEORADIUSBYMEMBER_RO', 'member', '3.2.10')
