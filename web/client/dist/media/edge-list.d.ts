/** Asks the edge at an origin. False only if it is drained. */
export declare function takesUsers(edge: string): Promise<boolean>;
