// Spells a chain id in words, for people who compare it by telephone.

import type { Bytes } from '../../crypto/bytes.ts';

/** One word for each value of a byte. Never change the list: parties with different versions must hear the same words. */
const words = `acorn actor airport album almond anchor angel apple apron arrow artist atlas autumn avocado baby bacon
balloon bamboo banana barrel basket beaver bicycle biscuit blanket bottle bridge bronze buffalo butter
cabbage cactus camel candle canyon captain carpet castle cherry chicken chimney circus cloud cobra
coconut coffee comet compass copper cousin crystal daisy dancer delta dentist desert diamond doctor
dolphin domino donkey dragon drum eagle earth echo eclipse elbow elephant emerald empire engine envelope
factory falcon family feather festival finger flag flamingo flute forest fossil fountain fox frog galaxy
garden garlic ghost giant giraffe glacier glove gold gorilla granite grape guitar hammer harvest hazel
hedgehog helmet holiday honey horizon horse hospital hotel hurricane iceberg igloo insect iron island
ivory jaguar jasmine jelly journey judge juice jungle kangaroo kayak keyboard kingdom kiwi knife koala
lagoon lantern laser lemon leopard library lion lizard lobster machine magnet mango marble meadow mirror
mosquito motor museum mushroom napkin nature needle nephew nickel notebook nurse oasis ocean octopus
office olive onion opera orange orbit ostrich oven oxygen oyster palace panda paper parrot peanut pelican
pencil penguin piano picnic pilot pizza planet potato pumpkin puzzle pyramid quartz queen rabbit radio
rainbow raven record ribbon river robot rocket ruby saddle salad sandwich satellite scissors shadow shark
silver snake soldier spider sponge squirrel station sugar summer table taxi teacher telescope tennis
thunder tiger toast tobacco tower tractor triangle trumpet tulip tunnel turtle umbrella uncle uniform
valley vanilla velvet village vinegar violin volcano wagon walnut water wedding whale whistle window wolf
yacht yellow yoga zebra zigzag zipper`.split(/\s/);

/** [FND-3] Returns a word for every byte. An assembler could find two documents that share a prefix of b bits in 2^(b/2) tries. */
export const chainWords = (chainId: Bytes): string[] => Array.from(chainId, (byte) => words[byte]!);
