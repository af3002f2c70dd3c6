<config xmlns="urn:org:jgroups">
    <UDP bind_addr="loopback" mcast_port="45599"/>
    <PING/>
    <MERGE3 min_interval="10s" max_interval="30s"/>
    <FD_ALL2/>
    <FD_ALL3 timeout="40s" interval="8s"/>
    <VERIFY_SUSPECT2 timeout="1.5s"/>
    <pbcast.NAKACK2 xmit_interval="500ms"/>
    <UNICAST3 xmit_interval="500ms"/>
    <pbcast.STABLE desired_avg_gossip="50s" max_bytes="4M"/>
    <pbcast.GMS join_timeout="1s"/>
    <MFC max_credits="4M" min_threshold="0.4"/>
    <UFC max_credits="4M" min_threshold="0.4"/>
    <FRAG2 frag_size="60K"/>
</config>
