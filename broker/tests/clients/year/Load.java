/** What one producer writes. A rate of 0 means full speed. The timestamps cover the last `spanMs`. */
record Load(int count, int bytes, int perSecond, long spanMs) {
    static Load of(int count, int bytes) {
        return new Load(count, bytes, 0, 0);
    }

    /** A load that goes on until {@link Flow#stop}. */
    static Load endless(int perSecond, int bytes) {
        return new Load(Integer.MAX_VALUE, bytes, perSecond, 0);
    }
}
